<?xml version="1.0" encoding="UTF-8"?>
<!-- What the Hedwig rig runs: hubs, a bookie and the ZooKeeper that Hedwig 4.3.2 was made with, each from the same class path.
     ASM is for the agent that shifts clocks. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>trimtab.rigs</groupId>
  <artifactId>hedwig-rig</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <properties>
    <hedwig.version>4.3.2</hedwig.version>
  </properties>
  <!-- Each jar is listed, because transitive resolution needs Hedwig's parent POM, which not every Maven mirror has. -->
  <build>
    <plugins>
      <plugin>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>2.8</version>
        <configuration>
          <outputDirectory>${project.basedir}/lib</outputDirectory>
          <artifactItems>
            <artifactItem><groupId>org.apache.bookkeeper</groupId><artifactId>hedwig-server</artifactId><version>${hedwig.version}</version></artifactItem>
            <artifactItem><groupId>org.apache.bookkeeper</groupId><artifactId>hedwig-client</artifactId><version>${hedwig.version}</version></artifactItem>
            <artifactItem><groupId>org.apache.bookkeeper</groupId><artifactId>hedwig-protocol</artifactId><version>${hedwig.version}</version></artifactItem>
            <artifactItem><groupId>org.apache.bookkeeper</groupId><artifactId>bookkeeper-server</artifactId><version>${hedwig.version}</version></artifactItem>
            <artifactItem><groupId>org.apache.bookkeeper.stats</groupId><artifactId>bookkeeper-stats-api</artifactId><version>${hedwig.version}</version></artifactItem>
            <artifactItem><groupId>org.apache.zookeeper</groupId><artifactId>zookeeper</artifactId><version>3.4.6</version></artifactItem>
            <artifactItem><groupId>com.google.protobuf</groupId><artifactId>protobuf-java</artifactId><version>2.4.1</version></artifactItem>
            <artifactItem><groupId>com.google.guava</groupId><artifactId>guava</artifactId><version>13.0.1</version></artifactItem>
            <artifactItem><groupId>io.netty</groupId><artifactId>netty</artifactId><version>3.9.4.Final</version></artifactItem>
            <artifactItem><groupId>org.slf4j</groupId><artifactId>slf4j-api</artifactId><version>1.6.4</version></artifactItem>
            <artifactItem><groupId>org.slf4j</groupId><artifactId>slf4j-log4j12</artifactId><version>1.6.4</version></artifactItem>
            <artifactItem><groupId>log4j</groupId><artifactId>log4j</artifactId><version>1.2.15</version></artifactItem>
            <artifactItem><groupId>commons-configuration</groupId><artifactId>commons-configuration</artifactId><version>1.6</version></artifactItem>
            <artifactItem><groupId>commons-collections</groupId><artifactId>commons-collections</artifactId><version>3.2.1</version></artifactItem>
            <artifactItem><groupId>commons-lang</groupId><artifactId>commons-lang</artifactId><version>2.4</version></artifactItem>
            <artifactItem><groupId>commons-logging</groupId><artifactId>commons-logging</artifactId><version>1.1.1</version></artifactItem>
            <artifactItem><groupId>commons-cli</groupId><artifactId>commons-cli</artifactId><version>1.2</version></artifactItem>
            <artifactItem><groupId>commons-codec</groupId><artifactId>commons-codec</artifactId><version>1.6</version></artifactItem>
            <artifactItem><groupId>commons-io</groupId><artifactId>commons-io</artifactId><version>2.1</version></artifactItem>
            <artifactItem><groupId>net.java.dev.jna</groupId><artifactId>jna</artifactId><version>3.2.7</version></artifactItem>
            <artifactItem><groupId>org.ow2.asm</groupId><artifactId>asm</artifactId><version>9.8</version></artifactItem>
          </artifactItems>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
