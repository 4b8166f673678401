import java.nio.ByteBuffer;
import java.util.Properties;
import java.util.Random;
import java.util.Scanner;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.zip.CRC32C;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Writes to topics as fast as Java's client does with its defaults. Each line of input asks for one
 * round: brokers, topic, bytes of a value, milliseconds of warm-up, milliseconds of the round.
 * Prints a line of JSON after the warm-up and after the round, and then one with the count and
 * checksum of all that was acknowledged.
 */
public final class ProduceLoad {
    public static void main(String[] args) throws Exception {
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
                new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
            long number = 0;
            for (long millis : new long[] {warmup, counted}) {
                long before = records.get(), began = System.nanoTime();
                number = write(producer, topic, size, noise, number, millis, records, hash, failure);
                double seconds = (System.nanoTime() - began) / 1e9;
                say("{\"bytes\":" + (records.get() - before) * size + ",\"seconds\":" + seconds + "}");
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
        long end = System.nanoTime() + millis * 1_000_000;
        while (System.nanoTime() < end && failure.get() == null) {
            byte[] value = new byte[size];
            ByteBuffer.wrap(value).putLong(System.currentTimeMillis() * 1_000_000).putLong(number);
            int from = (int) (number++ * 1031 % (noise.length - size));
            System.arraycopy(noise, from, value, 16, size - 16);
            CRC32C crc = new CRC32C();
            crc.update(value, 0, size);
            long sum = crc.getValue() * 0x9e3779b97f4a7c15L;
            producer.send(new ProducerRecord<>(topic, value), (metadata, error) -> {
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

    private static void say(String line) {
        System.out.println(line);
        System.out.flush();
    }
}
