package quorate;

import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Context;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.netty.shaded.io.netty.handler.codec.http2.Http2Exception;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.net.ConnectException;
import java.net.UnknownHostException;
import java.security.GeneralSecurityException;
import java.util.function.BiConsumer;
import java.util.function.Consumer;

/** Starts gRPC calls, and turns their statuses into errors. */
final class Streams {
    /** A window without flow control. */
    static final int UNLIMITED = Integer.MAX_VALUE;
    private static final Metadata.Key<byte[]> ERROR =
        Metadata.Key.of("quorate-error-bin", Metadata.BINARY_BYTE_MARSHALLER);
    private static final Metadata.Key<String> AUTHORIZATION =
        Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER);
    /** The header that a load balancer can hash. Its value is the same in all calls of a session. */
    static final Metadata.Key<String> AFFINITY =
        Metadata.Key.of("quorate-affinity", Metadata.ASCII_STRING_MARSHALLER);
    private static final MethodDescriptor.Marshaller<byte[]> BYTES = new MethodDescriptor.Marshaller<>() {
        @Override
        public InputStream stream(byte[] data) { return new ByteArrayInputStream(data); }

        @Override
        public byte[] parse(InputStream in) {
            try {
                return in.readAllBytes();
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
    };

    private Streams() {}

    /** Begins a gRPC call. The callbacks run on the loop. */
    static ClientCall<byte[], byte[]> start(Endpoints.Connection carrier, String path, int window,
        Runnable ready, Consumer<Fields> onMessage, BiConsumer<Status, Metadata> end) {
        var method = MethodDescriptor.newBuilder(BYTES, BYTES).setFullMethodName(path.substring(1))
            .setType(MethodDescriptor.MethodType.BIDI_STREAMING).build();
        // A call takes its deadline from the thread's context, which tracing agents pass on to other threads.
        var context = Context.ROOT.attach();
        ClientCall<byte[], byte[]> call;
        try {
            call = carrier.channel().newCall(method, CallOptions.DEFAULT);
        } finally {
            Context.ROOT.detach(context);
        }
        var headers = new Metadata();
        headers.put(AFFINITY, carrier.affinity());
        if (carrier.secret() != null) headers.put(AUTHORIZATION, "Bearer " + carrier.secret());
        call.start(new ClientCall.Listener<>() {
            private int received;

            @Override
            public void onMessage(byte[] data) {
                if (window == UNLIMITED && ++received % 1024 == 0) call.request(1024);
                onMessage.accept(Fields.parse(data, null));
            }

            @Override
            public void onReady() { ready.run(); }

            @Override
            public void onClose(Status status, Metadata trailers) { end.accept(status, trailers); }
        }, headers);
        call.request(window);
        return call;
    }

    /**
     * Converts a gRPC status to an error, or to null if the call has succeeded. {@code hint} says what to
     * check after a hang-up.
     */
    static QuorateException error(Endpoints.Connection carrier, Status status, Metadata trailers,
        String hint) {
        byte[] error = trailers.get(ERROR);
        if (error != null) return QuorateException.of(Fields.parse(error, null));
        return switch (status.getCode()) {
            case OK -> null;
            case UNIMPLEMENTED -> ofTransport(QuorateException.invalid(reason(status, hint)));
            case RESOURCE_EXHAUSTED -> unavailable(carrier, reason(status, hint));
            default -> cutOff(carrier, reason(status, hint));
        };
    }

    private static String reason(Status status, String hint) {
        var cause = status.getCause();
        while (cause != null && cause.getCause() != null) cause = cause.getCause();
        boolean isHangUp = cause == null || cause instanceof GeneralSecurityException
            || cause instanceof Http2Exception
            || cause instanceof IOException && !(cause instanceof ConnectException)
                && !(cause instanceof UnknownHostException);
        return String.valueOf(status.getDescription()).split("\n", 2)[0] + (cause == null ? "" : ": " + cause)
            + (isHangUp ? hint : "");
    }

    static QuorateException unavailable(Endpoints.Connection carrier, String why) {
        return new UnavailableException(carrier.address() + ": " + why, Retry.SAFE);
    }

    static QuorateException cutOff(Endpoints.Connection carrier, String why) {
        return ofTransport(unavailable(carrier, why));
    }

    /** Returns an outage in place of any status that the service itself has not sent. */
    static QuorateException asOutage(QuorateException error) {
        if (error == null || !error.isOfTransport) return error;
        return ofTransport(new UnavailableException(error.getMessage(), Retry.SAFE));
    }

    private static QuorateException ofTransport(QuorateException error) {
        error.isOfTransport = true;
        return error;
    }
}
