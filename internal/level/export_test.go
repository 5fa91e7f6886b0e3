package level

// Descriptions lets the tests see the features of servers and data planes too.
var Descriptions = descriptions
