// Package catalog holds the facts about plugins and request variables on which validation, the
// compiler, the converters, the data planes and the reference must agree. It has one row for each
// plugin of APISIX 3, including those that muster lacks, and one for each variable. Of this
// module it imports only wire.
package catalog
