<?xml version="1.0" encoding="UTF-8"?>
<!-- A Eureka server for `make discovery`. Run it with java -cp 'target/classes:target/dependency/*' example.Registry. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <!-- Pins the libraries and Maven's plugins. -->
  <parent>
    <groupId>org.springframework.boot</groupId>
    <artifactId>spring-boot-starter-parent</artifactId>
    <version>4.2.1</version>
  </parent>
  <groupId>example</groupId>
  <artifactId>eureka</artifactId>
  <version>1</version>

  <properties>
    <java.version>25</java.version>
  </properties>

  <dependencies>
    <dependency>
      <groupId>org.springframework.cloud</groupId>
      <artifactId>spring-cloud-starter-netflix-eureka-server</artifactId>
      <version>5.1.1</version>
    </dependency>
  </dependencies>
</project>
