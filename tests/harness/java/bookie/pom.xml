<?xml version="1.0" encoding="UTF-8"?>
<!-- What the bookie rig adds to the class path of the Pulsar rig: the provider of a bookie's metrics.
     The version is that of the BookKeeper in pulsar/pom.xml. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>trimtab.rigs</groupId>
  <artifactId>bookie-rig</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <build>
    <plugins>
      <plugin>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>2.8</version>
        <configuration>
          <outputDirectory>${project.basedir}/lib</outputDirectory>
          <artifactItems>
            <artifactItem><groupId>org.apache.bookkeeper.stats</groupId><artifactId>prometheus-metrics-provider</artifactId><version>4.17.3</version></artifactItem>
          </artifactItems>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
