import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.sink.TransactionNamingStrategy;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

/**
 * Copies records from one topic to another with Flink, exactly once, until it is killed. It goes on
 * from the last checkpoint that it finds.
 */
public final class FlinkCopy {
    private static final int TASKS = 2;

    /** Arguments: brokers, topic to read, topic to write, name, folder for checkpoints, naming of transactions. */
    public static void main(String[] args) throws Exception {
        String brokers = args[0], name = args[3];
        StreamExecutionEnvironment env = StreamExecutionEnvironment.createLocalEnvironment(TASKS, settings(Path.of(args[4])));
        KafkaSource<String> source = KafkaSource.<String>builder()
            .setBootstrapServers(brokers).setTopics(args[1]).setGroupId(name)
            .setStartingOffsets(OffsetsInitializer.earliest()).setProperty("isolation.level", "read_committed")
            .setValueOnlyDeserializer(new SimpleStringSchema()).build();
        KafkaSink<String> sink = KafkaSink.<String>builder()
            .setBootstrapServers(brokers).setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix(name).setTransactionNamingStrategy(TransactionNamingStrategy.valueOf(args[5]))
            .setProperty("transaction.timeout.ms", "600000") // Flink's hour is above what brokers allow
            .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                .setTopic(args[2]).setValueSerializationSchema(new SimpleStringSchema()).build())
            .build();
        env.fromSource(source, WatermarkStrategy.noWatermarks(), "from").uid("from").sinkTo(sink).uid("to");
        env.execute(name);
    }

    private static Configuration settings(Path state) throws IOException {
        Map<String, String> all = new HashMap<>(Map.of(
            "execution.checkpointing.interval", "300 ms",
            "execution.checkpointing.dir", state.toUri().toString(),
            "execution.checkpointing.externalized-checkpoint-retention", "RETAIN_ON_CANCELLATION",
            "execution.checkpointing.tolerable-failed-checkpoints", "1000",
            "restart-strategy.type", "fixed-delay",
            "restart-strategy.fixed-delay.attempts", "1000",
            "restart-strategy.fixed-delay.delay", "200 ms",
            "rest.address", "127.0.0.1",
            "rest.bind-address", "127.0.0.1"));
        lastCheckpoint(state).ifPresent(path -> all.put("execution.state-recovery.path", path.toUri().toString()));
        return Configuration.fromMap(all);
    }

    private static Optional<Path> lastCheckpoint(Path state) throws IOException {
        try (Stream<Path> all = Files.walk(state)) {
            return all.filter(p -> p.endsWith("_metadata"))
                .max(Comparator.comparingLong(p -> p.toFile().lastModified())).map(Path::getParent);
        }
    }
}
