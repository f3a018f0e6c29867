<?xml version="1.0" encoding="UTF-8"?>
<!-- Only lists the libraries of Elector.java. jars.sha256 locks them. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>dev.leaderlease</groupId>
  <artifactId>elector</artifactId>
  <version>0</version>
  <packaging>pom</packaging>
  <dependencies>
    <!-- Keep this version: it leads as soon as it reads its identity, which rule L9 must make safe. -->
    <dependency>
      <groupId>io.fabric8</groupId>
      <artifactId>kubernetes-client</artifactId>
      <version>7.5.2</version>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-simple</artifactId>
      <version>2.0.20</version>
    </dependency>
  </dependencies>
</project>
