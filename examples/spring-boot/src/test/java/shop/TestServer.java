package shop;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.springframework.util.FileSystemUtils;

/** A FerroMQ process with free ports and an empty store. */
final class TestServer {
    private final Path directory = Files.createTempDirectory("ferromq");
    private final Process process;
    private final String nameServer;

    TestServer(String topic) throws IOException {
        process = new ProcessBuilder("ferromq", "--bind", "127.0.0.1", "--advertise", "127.0.0.1",
            "--namesrv-port", "0", "--listen-port", "0", "--no-console", "--topic", topic,
            "--set", "mappedFileSizeCommitLog=16777216")
            .directory(directory.toFile())
            .redirectError(ProcessBuilder.Redirect.INHERIT)
            .start();
        // FerroMQ prints its addresses when it is ready.
        nameServer = process.inputReader().lines()
            .filter(line -> line.strip().startsWith("name server"))
            .map(line -> line.substring(line.lastIndexOf(' ') + 1))
            .findFirst().orElseThrow(() -> new IOException("FerroMQ did not start"));
    }

    String nameServer() {
        return nameServer;
    }

    void stop() {
        process.destroyForcibly().onExit().join();
        FileSystemUtils.deleteRecursively(directory.toFile());
    }
}
