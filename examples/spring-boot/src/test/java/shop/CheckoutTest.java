package shop;

import java.io.IOException;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.junit.jupiter.api.Assertions;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.boot.test.context.TestConfiguration;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;

@SpringBootTest
class CheckoutTest {
    private static final BlockingQueue<Order> RECEIVED = new LinkedBlockingQueue<>();

    @TestConfiguration
    @RocketMQMessageListener(topic = "shop-orders", consumerGroup = "shop-test")
    static class Recorder implements RocketMQListener<Order> {
        @Override
        public void onMessage(Order order) {
            RECEIVED.add(order);
        }
    }

    @DynamicPropertySource
    static void startServer(DynamicPropertyRegistry properties) throws IOException {
        TestServer server = new TestServer("shop-orders");
        // Spring runs this handler after it has stopped the clients.
        SpringApplication.getShutdownHandlers().add(server::stop);
        properties.add("rocketmq.name-server", server::nameServer);
    }

    @Test
    void publishesTheOrder(@Autowired Checkout checkout) throws InterruptedException {
        Order order = new Order("order-1", "tea");
        checkout.place(order);
        Assertions.assertEquals(order, RECEIVED.poll(1, TimeUnit.MINUTES));
    }
}
