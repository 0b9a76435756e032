package quorate;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;

/** A call that is not made yet, for {@link Quorate#transact}. A handle's {@code step()} makes them. */
public final class Step<T> {
    final Request request;
    final List<Request.Part> parts;
    final Function<Fields, T> read;

    Step(Request request, List<Request.Part> parts, Function<Fields, T> read) {
        this.request = request;
        this.parts = parts;
        this.read = read;
    }

    /** Uses the session timeout if the call has no timeout, so that it does not wait forever in an outage. */
    Step<T> bounded() {
        if (request.timeout == null) request.timeout = request.link.timeout;
        return this;
    }

    /** Makes the call and waits for its result. */
    T call() {
        var call = new Call(this);
        if (Thread.currentThread().isInterrupted() && !call.outlives) throw QuorateException.interrupted();
        try {
            call.start().outcome.get();
        } catch (InterruptedException error) {
            call.giveUp(QuorateException.interrupted());
        } catch (ExecutionException error) {
            throw new IllegalStateException(error);
        }
        return result(call);
    }

    CompletableFuture<T> start() {
        var call = new Call(this).start();
        return new CallFuture<>(call, () -> result(call));
    }

    /** Returns the result of a call that has ended, or throws its error. */
    T result(Call call) {
        var error = call.outcome.join();
        if (error != null) throw (QuorateException) error.fillInStackTrace();
        return Fields.parse(call.responses.toByteArray(), call.session).decode(read);
    }
}
