package quorate;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.URLEncoder;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.regex.Pattern;

/**
 * The process {@code quorate proxy --child}. It exits when its stdin closes, and so also when this program
 * exits.
 */
final class Child {
    private static final String READY = "ready: ";
    private static final int START_SECONDS = 60, END_SECONDS = 5, KEPT_CHARS = 2000;
    final String secret = UUID.randomUUID().toString();
    private final ProcessBuilder command;
    private volatile Process process;
    private volatile String address;
    private boolean isClosed;

    Child(String program, String url, String token) {
        // Java 17 passes variables in the locale's encoding, which may be ASCII.
        url = Pattern.compile("\\P{ASCII}+").matcher(url)
            .replaceAll(match -> URLEncoder.encode(match.group(), UTF_8));
        command = new ProcessBuilder(
            program == null ? "quorate" : program, "proxy", "--child", "--listen", "127.0.0.1:0");
        var environment = command.environment();
        environment.remove("QUORATE_PROXY_SECRET_FILE");
        environment.putAll(Map.of("QUORATE_URL", url, "QUORATE_PROXY_SECRET", secret));
        var file = Pattern.compile("(?<=[?&])token_file=([^&]+)&?").matcher(url);
        if (file.find()) { // The proxy accepts token_file only as an environment variable.
            environment.remove("QUORATE_TOKEN");
            environment.put("QUORATE_TOKEN_FILE", Endpoints.urlDecode(file.group(1)));
            environment.put("QUORATE_URL", file.replaceFirst("").replaceFirst("[?&]$", ""));
        }
        if (token != null) {
            environment.remove("QUORATE_TOKEN_FILE");
            environment.put("QUORATE_TOKEN", token);
        }
    }

    /**
     * Makes the next attempt start a new process. No session could be opened at this one, so it may be
     * frozen.
     */
    void distrust() { address = null; }

    /** Returns the proxy's address. Starts the process first, unless it is running. */
    String address() {
        String known = address;
        if (known != null && process.isAlive()) return known;
        var child = start();
        var errorOutput = read(() -> child.errorReader().lines().reduce("", (kept, line) -> {
            System.err.println(line);
            return kept.substring(Math.max(0, kept.length() - KEPT_CHARS)) + " " + line;
        }));
        var ready = read(() -> child.inputReader().lines().filter(line -> line.startsWith(READY))
            .findFirst().orElse(null));
        String line = await(ready, START_SECONDS);
        if (line != null) return address = line.substring(READY.length()).strip();
        String why = Objects.requireNonNullElse(await(errorOutput, END_SECONDS), " it does not answer");
        if (end(child, END_SECONDS) && child.exitValue() == 2) {
            throw QuorateException.invalid("`quorate proxy` refuses its settings:" + why);
        }
        throw new UnavailableException("`quorate proxy` did not start:" + why, Retry.SAFE);
    }

    private static Future<String> read(Callable<String> reader) {
        var task = new FutureTask<>(reader);
        Workers.daemons("quorate-child").newThread(task).start();
        return task;
    }

    /** Waits for output of the process. Returns null if there is none in time. */
    private static String await(Future<String> text, int seconds) {
        try {
            return text.get(seconds, TimeUnit.SECONDS);
        } catch (ExecutionException | InterruptedException | TimeoutException silence) {
            return null;
        }
    }

    private synchronized Process start() {
        if (isClosed) throw Link.closed();
        if (process != null) end(process, 0);
        try {
            return process = command.start();
        } catch (IOException error) {
            throw new UnavailableException(error.getMessage() + ". Put the command of Quorate's Python "
                + "package in PATH or QUORATE_PROGRAM, set QUORATE_PROXY, or use quorate+grpc://",
                Retry.SAFE);
        }
    }

    /** Gives the process that time to end by itself, and then kills it. Returns whether it has ended. */
    private static boolean end(Process process, int seconds) {
        boolean wasInterrupted = Thread.interrupted();
        try {
            process.getOutputStream().close();
            if (process.waitFor(seconds, TimeUnit.SECONDS)) return true;
            process.descendants().forEach(ProcessHandle::destroyForcibly); // It may be a wrapper script.
            process.toHandle().destroyForcibly();
            return process.waitFor(END_SECONDS, TimeUnit.SECONDS);
        } catch (IOException | InterruptedException error) {
            wasInterrupted |= error instanceof InterruptedException;
            process.toHandle().destroyForcibly();
            return false;
        } finally {
            if (wasInterrupted) Thread.currentThread().interrupt();
        }
    }

    synchronized void close() {
        isClosed = true;
        if (process != null) end(process, END_SECONDS);
    }
}
