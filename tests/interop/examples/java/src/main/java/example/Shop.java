package example;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.kafka.annotation.KafkaListener;

/** The application under test, which receives orders. */
@SpringBootApplication
public class Shop {
    final BlockingQueue<String> orders = new LinkedBlockingQueue<>(1000);

    @KafkaListener(topics = "orders", groupId = "shop", properties = "auto.offset.reset=earliest")
    void receive(String order) throws InterruptedException {
        orders.put(order);
    }
}
