package quorate;

import io.grpc.ChannelCredentials;
import io.grpc.LoadBalancerProvider;
import io.grpc.LoadBalancerRegistry;
import io.grpc.ManagedChannel;
import io.grpc.NameResolverProvider;
import io.grpc.NameResolverRegistry;
import io.grpc.netty.shaded.io.grpc.netty.NettyChannelBuilder;
import io.grpc.netty.shaded.io.netty.channel.ChannelOption;
import io.grpc.netty.shaded.io.netty.channel.EventLoopGroup;
import io.grpc.netty.shaded.io.netty.channel.epoll.Epoll;
import io.grpc.netty.shaded.io.netty.channel.epoll.EpollDomainSocketChannel;
import io.grpc.netty.shaded.io.netty.channel.epoll.EpollEventLoopGroup;
import io.grpc.netty.shaded.io.netty.channel.nio.NioEventLoopGroup;
import io.grpc.netty.shaded.io.netty.channel.socket.nio.NioSocketChannel;
import io.grpc.netty.shaded.io.netty.channel.unix.DomainSocketAddress;
import java.net.InetSocketAddress;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.TimeUnit;

/** Makes gRPC's channels. They use only the client's threads, so a new session needs no new thread. */
final class Channels {
    static final String UNIX = "unix:";

    static {
        // Register these providers explicitly. gRPC looks for them in META-INF/services, where the jars of a
        // shaded program overwrite each other.
        try {
            var resolver = Class.forName("io.grpc.internal.DnsNameResolverProvider").getConstructor();
            var picker = Class.forName("io.grpc.internal.PickFirstLoadBalancerProvider").getConstructor();
            NameResolverRegistry.getDefaultRegistry().register((NameResolverProvider) resolver.newInstance());
            LoadBalancerRegistry.getDefaultRegistry().register((LoadBalancerProvider) picker.newInstance());
        } catch (ReflectiveOperationException error) {
            Link.LOG.log(System.Logger.Level.WARNING, "keep all of io.grpc in the jar", error);
        }
    }

    private final Threads threads;
    private final boolean isUnix;
    private final EventLoopGroup network;

    Channels(Threads threads, boolean isUnix) {
        this.threads = threads;
        this.isUnix = isUnix;
        if (isUnix && !Epoll.isAvailable()) {
            throw QuorateException.invalid("a Unix socket needs Linux and the native library of Netty: use "
                + "127.0.0.1:PORT. " + Epoll.unavailabilityCause());
        }
        var factory = Workers.daemons("quorate-network");
        network = isUnix ? new EpollEventLoopGroup(1, factory) : new NioEventLoopGroup(1, factory);
    }

    /**
     * Opens a channel. Unless {@code keepAlive} is null, gRPC pings a connection that has been quiet for that
     * long.
     */
    ManagedChannel open(Addresses.Address address, ChannelCredentials credentials, Duration keepAlive) {
        NettyChannelBuilder builder;
        if (isUnix) {
            var socket = new DomainSocketAddress(Path.of(address.name().substring(UNIX.length())).toFile());
            builder = NettyChannelBuilder.forAddress(socket, credentials).overrideAuthority("localhost")
                .channelType(EpollDomainSocketChannel.class, DomainSocketAddress.class)
                .withOption(ChannelOption.SO_KEEPALIVE, null); // Netty warns about this option.
        } else if (address.ip() == null) {
            builder = NettyChannelBuilder.forTarget(address.name(), credentials)
                .channelType(NioSocketChannel.class);
        } else { // TLS verifies the authority.
            var socket = new InetSocketAddress(address.ip(), address.port());
            builder = NettyChannelBuilder.forAddress(socket, credentials)
                .overrideAuthority(address.name()).channelType(NioSocketChannel.class);
        }
        if (keepAlive != null) {
            long seconds = Math.max(10, keepAlive.toSeconds());
            builder.keepAliveTime(seconds, TimeUnit.SECONDS).keepAliveTimeout(seconds, TimeUnit.SECONDS);
        }
        return builder.eventLoopGroup(network).executor(threads.loop).offloadExecutor(threads.chores)
            .proxyDetector(any -> null).disableRetry().maxInboundMessageSize(Integer.MAX_VALUE).build();
    }

    /**
     * Whether Netty has lost its thread, as it does after an error such as a lack of heap, or if it could not
     * start the thread.
     */
    boolean isBroken() { return network.isShuttingDown(); }

    /**
     * Shuts Netty down after a delay. The shutdown runs a thread for a second, which would keep a program
     * from exiting.
     */
    void close() {
        threads.loop.schedule(() -> network.shutdownGracefully(0, 1, TimeUnit.SECONDS), 1, TimeUnit.SECONDS);
    }
}
