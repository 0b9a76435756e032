<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>example</groupId>
  <artifactId>leader-election</artifactId>
  <version>1</version>
  <properties>
    <maven.compiler.release>25</maven.compiler.release>
    <exec.mainClass>LeaderElection</exec.mainClass>
  </properties>
  <dependencies>
    <dependency>
      <groupId>quorate</groupId>
      <artifactId>quorate</artifactId>
      <version>2.0.0</version>
    </dependency>
  </dependencies>
</project>
