<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- Apache Kafka's command-line tools, the newest that are in Maven's registry: setup.sh copies their jars. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>fanfold</groupId>
  <artifactId>interop-tools</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-tools</artifactId>
      <version>4.3.1</version>
    </dependency>
    <dependency> <!-- kafka-configs.sh -->
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka_2.13</artifactId>
      <version>4.3.1</version>
    </dependency>
    <dependency>
      <groupId>org.apache.logging.log4j</groupId>
      <artifactId>log4j-slf4j-impl</artifactId>
      <version>2.25.5</version>
    </dependency>
  </dependencies>
</project>
