import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.Properties;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.zip.CRC32C;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Writes to topics as fast as Java's client does with its defaults. Each line of input asks for one
 * round: brokers, topic, bytes of a value, milliseconds of warm-up, milliseconds of the round.
 * Prints a line of JSON after the warm-up and after the round, and then one with the count and
 * checksum of all that was acknowledged.
 *
 * <p>With an argument, the records have keys, and a consumer reads them at the same time. A record
 * then counts when it has been read, and the argument is the records a second, or 0 for no limit.
 */
public final class ProduceLoad {
    /** Converts System.nanoTime to nanoseconds since 1970. */
    private static final long WALL_CLOCK_OFFSET = System.currentTimeMillis() * 1_000_000 - System.nanoTime();

    private static boolean keyed;
    private static long rate;

    public static void main(String[] args) throws Exception {
        keyed = args.length > 0;
        rate = keyed ? Long.parseLong(args[0]) : 0;
        Scanner input = new Scanner(System.in);
        while (input.hasNext()) {
            measure(input.next(), input.next(), input.nextInt(), input.nextLong(), input.nextLong());
        }
    }

    private static void measure(String brokers, String topic, int size, long warmup, long counted) throws Exception {
        Properties config = new Properties();
        config.put("bootstrap.servers", brokers);
        byte[] noise = new byte[8 << 20];
        new Random(2026).nextBytes(noise);
        AtomicLong records = new AtomicLong(), hash = new AtomicLong();
        AtomicReference<Exception> failure = new AtomicReference<>();
        try (KafkaProducer<byte[], byte[]> producer =
                new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
                Reader reader = keyed ? new Reader(brokers, topic, failure) : null) {
            AtomicLong done = keyed ? reader.records : records;
            long number = 0;
            for (long millis : new long[] {warmup, counted}) {
                long before = done.get(), began = System.nanoTime();
                number = write(producer, topic, size, noise, number, millis, records, hash, failure);
                double seconds = (System.nanoTime() - began) / 1e9;
                say("{\"bytes\":" + (done.get() - before) * size + ",\"seconds\":" + seconds
                        + (keyed ? ",\"end_to_end\":" + reader.takeLatencies() : "") + "}");
            }
            producer.flush();
        }
        if (failure.get() != null) {
            throw failure.get();
        }
        say(String.format("{\"records\":%d,\"checksum\":\"%016x\"}", records.get(), hash.get()));
    }

    private static long write(KafkaProducer<byte[], byte[]> producer, String topic, int size, byte[] noise, long number,
            long millis, AtomicLong records, AtomicLong hash, AtomicReference<Exception> failure) {
        long began = System.nanoTime(), end = began + millis * 1_000_000;
        for (long sent = 0; System.nanoTime() < end && failure.get() == null; sent++) {
            long due = rate > 0 ? began + sent * 1_000_000_000 / rate : System.nanoTime();
            while (rate > 0 && System.nanoTime() < due) {
                LockSupport.parkNanos(due - System.nanoTime());
            }
            byte[] key = keyed ? ByteBuffer.allocate(8).putLong(number).array() : null;
            byte[] value = new byte[size];
            ByteBuffer.wrap(value).putLong(due + WALL_CLOCK_OFFSET).putLong(number);
            int from = (int) (number++ * 1031 % (noise.length - size));
            System.arraycopy(noise, from, value, 16, size - 16);
            CRC32C crc = new CRC32C();
            crc.update(value, 0, size);
            long sum = crc.getValue() * 0x9e3779b97f4a7c15L;
            producer.send(new ProducerRecord<>(topic, key, value), (metadata, error) -> {
                if (error != null) {
                    failure.compareAndSet(null, error);
                    return;
                }
                records.incrementAndGet();
                hash.addAndGet(sum);
            });
        }
        return number;
    }

    /** Reads all partitions of a topic with the consumer's defaults, and times each record from when it was due. */
    private static final class Reader implements AutoCloseable {
        final AtomicLong records = new AtomicLong();
        private final KafkaConsumer<byte[], byte[]> consumer;
        private final Thread thread;
        private long[] latencies = new long[1 << 20];
        private int count;

        Reader(String brokers, String topic, AtomicReference<Exception> failure) {
            Properties config = new Properties();
            config.put("bootstrap.servers", brokers);
            config.put("auto.offset.reset", "earliest");
            consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            consumer.assign(consumer.partitionsFor(topic).stream().map(p -> new TopicPartition(topic, p.partition())).toList());
            thread = new Thread(() -> {
                try {
                    while (true) {
                        add(consumer.poll(Duration.ofSeconds(1)));
                    }
                } catch (WakeupException closed) {
                    // The round is over.
                } catch (RuntimeException e) {
                    failure.compareAndSet(null, e);
                }
            });
            thread.start();
        }

        private synchronized void add(ConsumerRecords<byte[], byte[]> polled) {
            long now = System.nanoTime() + WALL_CLOCK_OFFSET;
            if (count + polled.count() > latencies.length) {
                latencies = Arrays.copyOf(latencies, 2 * latencies.length);
            }
            polled.forEach(record -> latencies[count++] = now - ByteBuffer.wrap(record.value()).getLong());
            records.addAndGet(polled.count());
        }

        /** Returns the percentiles since the last call, as JSON. */
        synchronized String takeLatencies() {
            Arrays.sort(latencies, 0, count);
            String json = "{\"count\":" + count + ",\"p50_ms\":" + millisAt(0.5) + ",\"p99_ms\":" + millisAt(0.99)
                    + ",\"p999_ms\":" + millisAt(0.999) + "}";
            count = 0;
            return json;
        }

        private double millisAt(double quantile) {
            return count == 0 ? 0 : latencies[(int) (quantile * count)] / 1e6;
        }

        @Override
        public void close() throws InterruptedException {
            consumer.wakeup();
            thread.join();
            consumer.close();
        }
    }

    private static void say(String line) {
        System.out.println(line);
        System.out.flush();
    }
}
