package quorate;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.grpc.ChannelCredentials;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import java.io.IOException;
import java.net.InetAddress;
import java.net.URLDecoder;
import java.nio.file.InvalidPathException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import quorate.Addresses.Address;

/** Where sessions are opened: at nodes, at a proxy that is already running, or at a child process. */
final class Endpoints {
    record Connection(Address address, ManagedChannel channel, String secret, String hint, String affinity) {}

    private static final Pattern URL =
        Pattern.compile("quorate(s)?(\\+grpc)?://([^/?#@]+)(?:/([^?]*?)/?)?(?:\\?([^#]*))?");
    private static final Pattern TOKEN = Pattern.compile("quorate_[a-z0-9]+_[a-z0-9]+");
    private static final Pattern TOKEN_SECRET = Pattern.compile("(quorate_[a-z0-9]{12}_)[a-z0-9]+");
    private static final int TOKEN_BYTES_MAX = 200;
    final String namespace;
    private final List<String> addresses = new ArrayList<>();
    private final Map<String, String> files = new HashMap<>();
    final boolean isDirect;
    private final boolean hasTls;
    private final String secret, secretFile;
    private Child child;
    /** The channel factories. The key is true for Unix sockets, and false for TCP. */
    private final Map<Boolean, Channels> channels = new HashMap<>();
    private boolean isClosed;

    Endpoints(Quorate.Builder settings) {
        String url = setting(settings.url, "QUORATE_URL"), proxy = setting(settings.proxy, "QUORATE_PROXY");
        if (url == null && proxy == null) throw QuorateException.invalid("pass a URL, or set QUORATE_URL");
        var parts = URL.matcher(url == null ? "quorate://proxy" : url);
        if (!parts.matches()) {
            throw QuorateException.invalid("a URL is quorate[s][+grpc]://HOST:PORT,HOST:PORT/NAMESPACE");
        }
        // As in Python, a + and a % that begins no escape stand for themselves.
        String path = urlDecode(Objects.toString(parts.group(4), "")
            .replaceAll("%(?!\\p{XDigit}{2})", "%25").replace("+", "%2B"));
        namespace = settings.namespace != null || path.isEmpty() ? settings.namespace : path;
        if (settings.token != null) requireToken(settings.token.strip(), "the builder's token");
        isDirect = parts.group(2) != null;
        hasTls = isDirect && parts.group(1) != null;
        if (isDirect) {
            addresses.addAll(List.of(parts.group(3).split(",", -1)));
            if (parts.group(5) != null) List.of(parts.group(5).split("&")).forEach(this::parseOption);
            String token = settings.token != null || files.containsKey("token_file")
                ? settings.token : System.getenv("QUORATE_TOKEN");
            secret = token == null || token.isEmpty() ? null : token.strip();
            secretFile = setting(files.get("token_file"), "QUORATE_TOKEN_FILE");
        } else {
            if (proxy != null) addresses.add(proxy);
            else child = new Child(setting(settings.program, "QUORATE_PROGRAM"), url, settings.token);
            secret = child == null ? setting(settings.secret, "QUORATE_PROXY_SECRET") : child.secret;
            secretFile = setting(null, "QUORATE_PROXY_SECRET_FILE");
        }
        for (String address : addresses) {
            if (!address.matches("unix:.+|\\S+:\\d+")) {
                throw QuorateException.invalid(address + " is not HOST:PORT");
            }
        }
    }

    private void parseOption(String text) {
        if (!text.matches(hasTls ? "(ca|cert|key|token_file)=.+" : "token_file=.+")) {
            throw QuorateException.invalid(
                "a URL's options are token_file, and with quorates ca, cert and key");
        }
        files.put(text.split("=")[0], urlDecode(text.split("=", 2)[1]));
    }

    static String urlDecode(String text) {
        try {
            return URLDecoder.decode(text, UTF_8);
        } catch (IllegalArgumentException error) {
            throw QuorateException.invalid("not a URL: " + error.getMessage());
        }
    }

    private static String setting(String configured, String variable) {
        String value = configured == null ? System.getenv(variable) : configured;
        return value == null || value.isBlank() ? null : value.strip();
    }

    /**
     * Returns the configured addresses, each HOST:PORT or a Unix socket. A child proxy has an empty one,
     * since its address is known only once it runs.
     */
    List<String> names() { return child == null ? addresses : List.of(""); }

    /**
     * Makes a connection, and may block. It reads all credential files again, since they may have been
     * replaced.
     */
    Connection connect(Threads threads, Address wanted) {
        try {
            var address = child == null ? wanted : new Address(child.address(), null);
            String bearer = bearer();
            return dial(threads, address, bearer, UUID.randomUUID().toString(), null);
        } catch (IOException error) {
            throw new UnavailableException(error.toString(), Retry.SAFE).because(error);
        }
    }

    /** Returns the token, or the proxy's secret; null if there is none. May block. */
    private String bearer() {
        if (secret == null && secretFile == null) return null;
        String text = secret, source = "the text given";
        if (text == null) {
            // The token itself may stand in place of its file, so the error has no cause with that name.
            source = TOKEN_SECRET.matcher(secretFile).replaceAll("$1...");
            try {
                text = new String(Tls.read(secretFile), UTF_8).strip();
            } catch (IOException | InvalidPathException error) {
                throw QuorateException.invalid(
                    "the credentials cannot be read: " + error.toString().replace(secretFile, source));
            }
        }
        // gRPC would log any other header, and make the call without it.
        if (isDirect) {
            requireToken(text, source);
        } else if (!text.matches("[ -~]+")) {
            throw QuorateException.invalid(source + " is no secret of a proxy, which is one line of ASCII");
        }
        return text;
    }

    private static void requireToken(String text, String source) {
        if (text.length() > TOKEN_BYTES_MAX || !TOKEN.matcher(text).matches()) {
            throw QuorateException.invalid(source + " is no token: `quorate token create` makes one");
        }
    }

    boolean hasTokenFile() { return isDirect && secret == null && secretFile != null; }

    /**
     * Whether the token file now has a different token. May block. An unreadable or malformed file counts as
     * unchanged: the next connection reports that problem.
     */
    boolean hasNewToken(Connection current) {
        try {
            return !bearer().equals(current.secret());
        } catch (InvalidArgumentException unusable) {
            return false;
        }
    }

    /** Makes another connection for the session of {@code old}, with the current TLS files. May block. */
    Connection redial(Link link, Connection old, Address address) {
        try {
            // The session's pings would not show that this connection has fallen silent.
            return dial(link.threads, address, old.secret(), old.affinity(), link.timeout);
        } catch (IOException error) {
            throw new UnavailableException(error.toString(), Retry.SAFE).because(error);
        }
    }

    private Connection dial(Threads threads, Address address, String bearer, String affinity,
        Duration keepAlive) throws IOException {
        boolean isUnix = address.name().startsWith(Channels.UNIX);
        if (bearer != null && !hasTls && !isUnix) checkPrivate(address);
        var channel = channels(threads, isUnix).open(address, credentials(), keepAlive);
        return new Connection(address, channel, bearer, hint(), affinity);
    }

    private synchronized Channels channels(Threads threads, boolean isUnix) {
        if (isClosed) throw Link.closed();
        channels.values().removeIf(Channels::isBroken);
        return channels.computeIfAbsent(isUnix, any -> new Channels(threads, isUnix));
    }

    private void checkPrivate(Address address) throws IOException {
        if (isDirect && !System.getenv().getOrDefault("QUORATE_PLAINTEXT_TOKEN", "").matches("0?")) return;
        var ips = address.ip() == null ? InetAddress.getAllByName(address.host())
            : new InetAddress[] {address.ip()};
        if (Stream.of(ips).allMatch(InetAddress::isLoopbackAddress)) return;
        throw QuorateException.invalid(address.name() + " is not on loopback, so others could read the "
            + (isDirect
                ? "token: use quorates+grpc://, or set QUORATE_PLAINTEXT_TOKEN=1" : "proxy's secret"));
    }

    private ChannelCredentials credentials() {
        if (!hasTls) return InsecureChannelCredentials.create();
        String ca = setting(files.get("ca"), "QUORATE_TLS_CA"), key = setting(files.get("key"),
            "QUORATE_TLS_KEY");
        String cert = setting(files.get("cert"), "QUORATE_TLS_CERT");
        if (ca == null || (cert == null) != (key == null)) {
            throw QuorateException.invalid("TLS needs the file ca, and both or none of cert and key");
        }
        return Tls.credentials(ca, cert, key);
    }

    /**
     * Returns advice for an error message if a port accepts the connection, but hangs up or does not speak
     * gRPC.
     */
    private String hint() {
        if (!isDirect) return "";
        return hasTls ? " (is it a --grpc port with TLS, and do ca, cert and key fit and still hold?)"
            : " (is it a --grpc port? One with TLS needs quorates+grpc://)";
    }

    /** Records that no session could be opened on the latest connection. */
    void onFailedAttempt() {
        if (child != null) child.distrust();
    }

    void close() {
        synchronized (this) {
            channels.values().forEach(Channels::close);
            channels.clear();
            isClosed = true;
        }
        if (child != null) child.close();
    }
}
