package compat;

import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.impl.MQClientManager;

/** A cold JVM on a busy machine needs more than the default request timeout to start a client. */
final class Startup {
    static final int TIMEOUT_MILLIS = 60_000;

    private Startup() {
    }

    /** The client starts with a long request timeout, and then gets its own timeout back. */
    static void run(ClientConfig client, Starter starter) throws MQClientException {
        int timeout = client.getMqClientApiTimeout();
        client.setMqClientApiTimeout(TIMEOUT_MILLIS);
        starter.start();
        MQClientManager.getInstance().getOrCreateMQClientInstance(client).getClientConfig().setMqClientApiTimeout(timeout);
    }

    interface Starter {
        void start() throws MQClientException;
    }
}
