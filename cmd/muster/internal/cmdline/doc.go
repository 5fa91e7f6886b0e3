// Package cmdline has what all of muster's commands share: the environment and the common flags ([App]),
// output ([App.Print], [App.Say]), errors with their exit codes ([App.Report]), and the connection to the
// admin API ([Conn]). It defines no command.
package cmdline
