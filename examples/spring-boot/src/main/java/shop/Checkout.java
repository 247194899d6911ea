package shop;

import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.apache.rocketmq.spring.support.RocketMQHeaders;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.stereotype.Component;

@Component
public class Checkout {
    private final RocketMQTemplate template;

    Checkout(RocketMQTemplate template) {
        this.template = template;
    }

    public void place(Order order) {
        Message<Order> message = MessageBuilder.withPayload(order).setHeader(RocketMQHeaders.KEYS, order.id()).build();
        SendResult result = template.syncSend("shop-orders", message);
        if (result.getSendStatus() != SendStatus.SEND_OK) {
            throw new IllegalStateException(order.id() + " may be lost: " + result.getSendStatus());
        }
    }
}
