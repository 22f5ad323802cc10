<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>io.heliograph</groupId>
    <artifactId>heliograph-parent</artifactId>
    <version>${revision}</version>
  </parent>
  <artifactId>heliograph-spring</artifactId>
  <name>Heliograph for Spring</name>
  <description>A Kafka-compatible cluster in place of Spring's @EmbeddedKafka</description>

  <properties>
    <module.name>io.heliograph.spring</module.name>
  </properties>

  <dependencies>
    <dependency>
      <groupId>io.heliograph</groupId>
      <artifactId>heliograph-junit</artifactId>
      <version>${project.version}</version>
    </dependency>
    <!-- The line of Spring Boot 3.5. In a project, Boot's own choice of version wins. -->
    <dependency>
      <groupId>org.springframework.kafka</groupId>
      <artifactId>spring-kafka-test</artifactId>
      <version>3.3.16</version>
    </dependency>
  </dependencies>
</project>
