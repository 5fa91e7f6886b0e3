// Package nodelabel validates the labels of data planes, by which steps of rollouts select them.
package nodelabel
