import java.time.Duration;
import java.util.List;
import java.util.Properties;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * Writes numbers to each partition of a topic at a steady rate, and reads them in a group, until it is killed.
 * It prints the events that steady_linux_test.go describes. With --transactions true, each number is a transaction.
 */
final class Steady {
    private static final long INTERVAL_MILLIS = 250;
    private static final int ABORT_EVERY = 5;

    private final Properties settings = new Properties();
    private final String topic;
    private final int partitions;
    private final boolean transactions;

    Steady(Driver driver) {
        topic = driver.flag("topic");
        partitions = Integer.parseInt(driver.flag("partitions"));
        transactions = Boolean.parseBoolean(driver.flag("transactions"));
        settings.put("bootstrap.servers", driver.flag("brokers"));
        settings.put("group.id", topic);
        settings.putAll(driver.settings);
        if (transactions) {
            settings.put("transactional.id", topic);
            settings.put("isolation.level", "read_committed");
        }
    }

    void run() throws InterruptedException {
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> {
            e.printStackTrace();
            System.exit(1);
        });
        new Thread(this::consume).start();
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            if (transactions) {
                producer.initTransactions();
            }
            for (int number = 0;; number++) {
                if (transactions) {
                    transact(producer, number);
                } else {
                    produce(producer, number);
                }
                Thread.sleep(INTERVAL_MILLIS);
            }
        }
    }

    private void produce(KafkaProducer<String, String> producer, int number) {
        for (int partition = 0; partition < partitions; partition++) {
            producer.send(record(partition, number), (stored, e) -> {
                if (e == null) {
                    report("confirmed", stored.partition(), number);
                } else {
                    System.err.println(e);
                }
            });
        }
    }

    private void transact(KafkaProducer<String, String> producer, int number) {
        boolean commit = number % ABORT_EVERY != 0;
        producer.beginTransaction();
        try {
            for (int partition = 0; partition < partitions; partition++) {
                producer.send(record(partition, number));
            }
            producer.flush();
            if (commit) {
                producer.commitTransaction();
            }
        } catch (KafkaException e) {
            System.err.println(e);
            commit = false;
        }
        if (!commit) {
            producer.abortTransaction(); // it throws if the error was fatal, or if the commit may have succeeded
        }
        for (int partition = 0; partition < partitions; partition++) {
            report(commit ? "confirmed" : "aborted", partition, number);
        }
    }

    private void consume() {
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (true) {
                for (ConsumerRecord<String, String> r : consumer.poll(Duration.ofSeconds(1))) {
                    report("received", r.partition(), Integer.parseInt(r.value()));
                }
            }
        }
    }

    private ProducerRecord<String, String> record(int partition, int number) {
        return new ProducerRecord<>(topic, partition, null, Integer.toString(number));
    }

    private static void report(String verb, int partition, int number) {
        System.out.println(verb + " " + partition + " " + number + " " + System.currentTimeMillis());
    }
}
