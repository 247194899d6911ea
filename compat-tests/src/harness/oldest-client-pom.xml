<?xml version="1.0" encoding="UTF-8"?>
<!-- The oldest tested Java remoting client. The others are profiles of java-clients/pom.xml. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>ferromq</groupId>
  <artifactId>java-oldest-client</artifactId>
  <version>4.2.0</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.rocketmq</groupId>
      <artifactId>rocketmq-client</artifactId>
      <version>4.2.0</version>
      <!-- Only for TLS, and its classifier needs a Maven extension. -->
      <exclusions><exclusion><groupId>io.netty</groupId><artifactId>netty-tcnative</artifactId></exclusion></exclusions>
    </dependency>
  </dependencies>
</project>
