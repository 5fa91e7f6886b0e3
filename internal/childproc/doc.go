// Package childproc keeps a child process from outliving a parent that is killed. Only Linux can do that.
package childproc
