package recipes;

import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.apache.rocketmq.spring.support.RocketMQHeaders;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.dao.DuplicateKeyException;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.stereotype.Component;
import org.springframework.transaction.support.TransactionTemplate;

@Component
@RocketMQMessageListener(topic = "shop-sales", consumerGroup = "shop-stock", enableMsgTrace = true,
    tlsEnable = "${rocketmq.consumer.tls-enable:false}")
class Idempotent implements RocketMQListener<Idempotent.Sale> {
    private static final Logger LOG = LoggerFactory.getLogger(Idempotent.class);
    private final JdbcTemplate database;
    private final TransactionTemplate transaction;

    record Sale(String id, String item) {}

    Idempotent(JdbcTemplate database, TransactionTemplate transaction) {
        this.database = database;
        this.transaction = transaction;
    }

    static void send(RocketMQTemplate template) {
        Sale sale = new Sale("sale-1", "tea");
        Message<Sale> message = MessageBuilder.withPayload(sale).setHeader(RocketMQHeaders.KEYS, sale.id()).build();
        template.syncSend("shop-sales", message);
        template.syncSend("shop-sales", message); // An application would repeat the send after a timeout.
    }

    @Override
    public void onMessage(Sale sale) {
        try {
            transaction.executeWithoutResult(status -> {
                database.update("insert into processed_sales values (?)", sale.id());
                database.update("update stock set quantity = quantity - 1 where item = ?", sale.item());
            });
            LOG.info("{} is booked", sale.id());
        } catch (DuplicateKeyException duplicate) {
            LOG.info("{} is a duplicate", sale.id());
        }
    }
}
