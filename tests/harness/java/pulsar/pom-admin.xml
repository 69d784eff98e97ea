<?xml version="1.0" encoding="UTF-8"?>
<!-- The classes of pulsar-admin. They follow the broker's on the class path, which has the right library versions. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>trimtab.rigs</groupId>
  <artifactId>pulsar-admin</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.pulsar</groupId>
      <artifactId>pulsar-client-tools</artifactId>
      <version>5.0.1</version>
    </dependency>
  </dependencies>
</project>
