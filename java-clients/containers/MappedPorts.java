import java.time.Duration;
import org.testcontainers.containers.Container.ExecResult;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.containers.wait.strategy.Wait;
import org.testcontainers.utility.DockerImageName;

/** Starts the image in the first argument with Testcontainers, prints its addresses, and runs until its input ends. */
public final class MappedPorts {
    private static final int NAMESRV_PORT = 9876;
    private static final int BROKER_PORT = 10911;
    private static final Duration STARTUP_TIMEOUT = Duration.ofMinutes(4);

    public static void main(String[] arguments) throws Exception {
        DockerImageName image = DockerImageName.parse(arguments[0]).asCompatibleSubstituteFor("apache/rocketmq");
        // The image's own command must print the line that recipes wait for.
        try (GenericContainer<?> container = new GenericContainer<>(image)) {
            container.waitingFor(Wait.forLogMessage(".*boot success.*", 1)).withStartupTimeout(STARTUP_TIMEOUT).start();
        }
        try (GenericContainer<?> container = new GenericContainer<>(image)) {
            container.withCommand("sh", "-c", "#!/bin/bash\n./mqnamesrv &\n./mqbroker -n localhost:9876");
            container.withExposedPorts(NAMESRV_PORT, BROKER_PORT).withStartupTimeout(STARTUP_TIMEOUT).start();
            String host = container.getHost();
            int brokerPort = container.getMappedPort(BROKER_PORT);
            updateBroker(container, "brokerIP1", host);
            updateBroker(container, "listenPort", Integer.toString(brokerPort));
            updateBroker(container, "brokerPermission", "6");
            String namesrv = host + ":" + container.getMappedPort(NAMESRV_PORT);
            System.out.println(container.getContainerId() + " " + namesrv + " " + host + ":" + brokerPort + " are ready");
            System.in.readAllBytes();
        }
    }

    private static void updateBroker(GenericContainer<?> container, String key, String value) throws Exception {
        ExecResult result = container.execInContainer(
            "./mqadmin", "updateBrokerConfig", "-b", "localhost:" + BROKER_PORT, "-k", key, "-v", value);
        if (result.getExitCode() != 0) {
            throw new IllegalStateException(result.toString());
        }
    }
}
