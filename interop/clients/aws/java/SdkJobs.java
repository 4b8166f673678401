import java.net.URI;
import java.util.Map;
import software.amazon.awssdk.core.SdkBytes;
import software.amazon.awssdk.services.sns.SnsClient;
import software.amazon.awssdk.services.sqs.SqsClient;
import software.amazon.awssdk.services.sqs.model.Message;
import software.amazon.awssdk.services.sqs.model.MessageAttributeValue;
import software.amazon.awssdk.services.sqs.model.QueueAttributeName;
import software.amazon.awssdk.services.sqs.model.QueueDoesNotExistException;

/** AWS's SDK for Java. It checks the MD5s of bodies and attributes by itself. */
public class SdkJobs {
    public static void main(String[] args) {
        URI endpoint = URI.create(System.getenv("AWS_ENDPOINT_URL"));
        try (SqsClient sqs = SqsClient.builder().endpointOverride(endpoint).build();
                SnsClient sns = SnsClient.builder().endpointOverride(endpoint).build()) {
            try {
                sqs.getQueueUrl(b -> b.queueName("none"));
                System.out.println("FAIL missing: no exception");
            } catch (QueueDoesNotExistException e) {
                System.out.println("ok missing");
            }
            String url = sqs.createQueue(b -> b.queueName("java")).queueUrl();
            String arn = sqs.getQueueAttributes(b -> b.queueUrl(url).attributeNames(QueueAttributeName.QUEUE_ARN))
                    .attributes().get(QueueAttributeName.QUEUE_ARN);
            String topic = sns.createTopic(b -> b.name("java")).topicArn();
            sns.subscribe(b -> b.topicArn(topic).protocol("sqs").endpoint(arn));
            sns.publish(b -> b.topicArn(topic).message("\u00fc"));
            sqs.sendMessage(b -> b.queueUrl(url).messageBody("\u00fc\r\n").messageAttributes(Map.of(
                    "b", MessageAttributeValue.builder().dataType("Binary.x").binaryValue(SdkBytes.fromByteArray(new byte[] {0, -1})).build(),
                    "N", MessageAttributeValue.builder().dataType("Number").stringValue("1.50").build())));
            int attributes = 0;
            for (int i = 0; i < 2; i++) {
                Message m = sqs.receiveMessage(b -> b.queueUrl(url).waitTimeSeconds(20).messageAttributeNames("All")).messages().get(0);
                attributes += m.messageAttributes().size();
                sqs.deleteMessage(b -> b.queueUrl(url).receiptHandle(m.receiptHandle()));
            }
            System.out.println(attributes == 2 ? "ok messages" : "FAIL messages: " + attributes + " attributes");
        }
    }
}
