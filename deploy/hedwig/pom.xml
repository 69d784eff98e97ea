<?xml version="1.0" encoding="UTF-8"?>
<!-- One class path for a region's hubs, bookies and the ZooKeeper version that Hedwig depends on. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>trimtab.deploy</groupId>
  <artifactId>hedwig</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.bookkeeper</groupId>
      <artifactId>hedwig-server</artifactId>
      <version>4.3.2</version>
    </dependency>
  </dependencies>
</project>
