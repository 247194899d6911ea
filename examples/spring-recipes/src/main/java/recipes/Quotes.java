package recipes;

import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQReplyListener;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.stereotype.Component;

@Component
@RocketMQMessageListener(topic = "shop-quotes", consumerGroup = "shop-quoting",
    tlsEnable = "${rocketmq.consumer.tls-enable:false}")
class Quotes implements RocketMQReplyListener<String, String> {
    private static final Logger LOG = LoggerFactory.getLogger(Quotes.class);

    static void send(RocketMQTemplate template) {
        String reply = template.sendAndReceive("shop-quotes", "tea", String.class, 60_000);
        LOG.info("reply: {}", reply);
    }

    @Override
    public String onMessage(String item) {
        return item + " costs 3";
    }
}
