package quorate;

import java.io.IOException;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeUnit;
import java.util.regex.Pattern;

/** The process {@code quorate proxy --child}. It ends by itself after this program, when its stdin closes. */
final class Child {
    private static final String READY = "ready: ";
    private static final int START_SECONDS = 60, END_SECONDS = 5, KEPT_CHARS = 2000;
    final String secret = UUID.randomUUID().toString();
    private final ProcessBuilder command;
    private Process process;
    private String address;
    private boolean isClosed;

    Child(String program, String url, String token) {
        command = new ProcessBuilder(
            program == null ? "quorate" : program, "proxy", "--child", "--listen", "127.0.0.1:0");
        var environment = command.environment();
        environment.remove("QUORATE_PROXY_SECRET_FILE");
        environment.putAll(Map.of("QUORATE_URL", url, "QUORATE_PROXY_SECRET", secret));
        var file = Pattern.compile("(?<=[?&])token_file=([^&]+)&?").matcher(url);
        if (file.find()) { // The proxy takes it only as a variable.
            environment.remove("QUORATE_TOKEN");
            environment.put("QUORATE_TOKEN_FILE", Endpoints.decoded(file.group(1)));
            environment.put("QUORATE_URL", file.replaceFirst("").replaceFirst("[?&]$", ""));
        }
        if (token != null) {
            environment.remove("QUORATE_TOKEN_FILE");
            environment.put("QUORATE_TOKEN", token);
        }
    }

    /** Starts the process unless it runs. */
    String address() {
        if (address != null && process.isAlive()) return address;
        address = null;
        var started = start();
        var complaint =
            CompletableFuture.supplyAsync(() -> started.errorReader().lines().reduce("", (kept, line) -> {
            System.err.println(line);
            return kept.substring(Math.max(0, kept.length() - KEPT_CHARS)) + " " + line;
        }), Link.CALLBACKS);
        var ready = CompletableFuture.supplyAsync(
            () -> started.inputReader().lines().filter(line -> line.startsWith(READY))
                .findFirst(), Link.CALLBACKS
        ).completeOnTimeout(Optional.empty(), START_SECONDS, TimeUnit.SECONDS).join();
        if (ready.isPresent()) return address = ready.get().substring(READY.length()).strip();
        String why = complaint.completeOnTimeout(" it does not answer", END_SECONDS, TimeUnit.SECONDS).join();
        if (started.destroyForcibly().onExit().join().exitValue() == 2) {
            throw QuorateException.invalid("`quorate proxy` refuses its settings:" + why);
        }
        throw new UnavailableException("`quorate proxy` did not start:" + why, Retry.SAFE);
    }

    private synchronized Process start() {
        if (isClosed) throw new ClientClosedException("the client is closed", Retry.NEVER);
        try {
            return process = command.start();
        } catch (IOException error) {
            throw new UnavailableException(error.getMessage()
                + ". Install quorate[proxy], or set QUORATE_PROGRAM or QUORATE_PROXY", Retry.SAFE);
        }
    }

    synchronized void close() {
        isClosed = true;
        if (process == null) return;
        try {
            process.getOutputStream().close();
            process.onExit().orTimeout(END_SECONDS, TimeUnit.SECONDS).join();
        } catch (IOException | CompletionException stuck) {
            process.destroyForcibly().onExit().join();
        }
    }
}
