import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Random;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.LongDeserializer;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.common.utils.Bytes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.Topology;
import org.apache.kafka.streams.kstream.Consumed;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.kstream.Produced;
import org.apache.kafka.streams.state.KeyValueStore;

/**
 * Counts words with Kafka Streams, exactly once, with its defaults otherwise. Arguments: brokers,
 * topic of the lines, topic of the counts, folder for state, number of lines. First it writes the
 * lines. It prints "begin" at the first committed count and "end" at the last, then one line of
 * JSON. It fails if a count is wrong. The application's id is the name of the first topic.
 */
public final class WordCountLoad {
    private static final int WORDS = 1000;
    private static final int WORDS_PER_LINE = 10;
    private static final Duration PATIENCE = Duration.ofMinutes(5);

    public static void main(String[] args) throws Exception {
        Map<String, Long> wanted = write(args[0], args[1], Integer.parseInt(args[4]));
        try (KafkaStreams streams = new KafkaStreams(topology(args[1], args[2]), settings(args))) {
            streams.start();
            follow(args[0], args[2], wanted);
        }
    }

    private static Map<String, Long> write(String brokers, String topic, int lines) {
        Properties config = new Properties();
        config.put("bootstrap.servers", brokers);
        config.put("linger.ms", "20");
        Random random = new Random(2026);
        Map<String, Long> wanted = new HashMap<>();
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (int i = 0; i < lines; i++) {
                StringBuilder line = new StringBuilder();
                for (int j = 0; j < WORDS_PER_LINE; j++) {
                    String word = "word" + (int) (WORDS * random.nextDouble() * random.nextDouble()); // some come often
                    wanted.merge(word, 1L, Long::sum);
                    line.append(j == 0 ? "" : " ").append(word);
                }
                producer.send(new ProducerRecord<>(topic, line.toString()));
            }
        }
        return wanted;
    }

    private static Topology topology(String from, String to) {
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(from, Consumed.with(Serdes.String(), Serdes.String()))
            .flatMapValues(line -> Arrays.asList(line.split(" ")))
            .groupBy((key, word) -> word, Grouped.with("words", Serdes.String(), Serdes.String()))
            .count(Materialized.<String, Long, KeyValueStore<Bytes, byte[]>>as("counts").withKeySerde(Serdes.String()))
            .toStream().to(to, Produced.with(Serdes.String(), Serdes.Long()));
        return builder.build();
    }

    private static Properties settings(String[] args) {
        Properties config = new Properties();
        config.put("bootstrap.servers", args[0]);
        config.put("application.id", args[1]);
        config.put("state.dir", args[3]);
        config.put("processing.guarantee", "exactly_once_v2");
        return config;
    }

    /** Reads counts until they are those that are wanted. */
    private static void follow(String brokers, String topic, Map<String, Long> wanted) {
        long total = wanted.values().stream().mapToLong(Long::longValue).sum();
        long counted = 0, before = 0, began = 0, deadline = System.nanoTime() + PATIENCE.toNanos();
        Map<String, Long> counts = new HashMap<>();
        Properties config = new Properties();
        config.put("bootstrap.servers", brokers);
        config.put("isolation.level", "read_committed");
        config.put("enable.auto.commit", "false");
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new LongDeserializer())) {
            List<TopicPartition> partitions = consumer.partitionsFor(topic).stream()
                .map(p -> new TopicPartition(p.topic(), p.partition())).toList();
            consumer.assign(partitions);
            consumer.seekToBeginning(partitions);
            while (counted < total) {
                for (ConsumerRecord<String, Long> r : consumer.poll(Duration.ofSeconds(1))) {
                    Long last = counts.put(r.key(), r.value());
                    counted += r.value() - (last == null ? 0 : last);
                }
                if (began == 0 && counted > 0) {
                    say("begin");
                    began = System.nanoTime();
                    before = counted;
                }
                if (System.nanoTime() > deadline) {
                    throw new IllegalStateException(counted + " of " + total + " words are counted, and the time is over");
                }
            }
        }
        double seconds = (System.nanoTime() - began) / 1e9;
        say("end");
        if (!counts.equals(wanted)) {
            throw new IllegalStateException("the counts are " + counts + " and not " + wanted);
        }
        say(String.format("{\"clients\":1,\"seconds\":%f,\"records\":%d,\"records_per_second\":%f}",
            seconds, total - before, (total - before) / seconds));
    }

    private static void say(String line) {
        System.out.println(line);
        System.out.flush();
    }
}
