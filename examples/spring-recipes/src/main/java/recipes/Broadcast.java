package recipes;

import org.apache.rocketmq.spring.annotation.MessageModel;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.stereotype.Component;

@Component
@RocketMQMessageListener(topic = "shop-prices", consumerGroup = "shop-caches", messageModel = MessageModel.BROADCASTING,
    tlsEnable = "${rocketmq.consumer.tls-enable:false}")
class Broadcast implements RocketMQListener<String> {
    private static final Logger LOG = LoggerFactory.getLogger(Broadcast.class);

    @Override
    public void onMessage(String item) {
        LOG.info("price changed: {}", item);
    }
}
