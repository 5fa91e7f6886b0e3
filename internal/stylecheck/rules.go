package main

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
)

const (
	packedMessage = "move this statement to its own line: it assigns nothing that the condition reads"
	mixedMessage  = "put parentheses around && within ||, or name the parts"
)

type finding struct {
	node    ast.Node
	message string
}

// checkFile returns the findings of a file that was parsed with its comments. A generated file has none.
func checkFile(file *ast.File) []finding {
	if ast.IsGenerated(file) {
		return nil
	}
	var findings []finding
	for node := range ast.Preorder(file) {
		if init, conditions := headerOf(node); init != nil && !feedsConditions(init, conditions) {
			findings = append(findings, finding{init, packedMessage})
		}
		if or, ok := node.(*ast.BinaryExpr); ok && or.Op == token.LOR {
			for _, operand := range []ast.Expr{or.X, or.Y} {
				if and, ok := operand.(*ast.BinaryExpr); ok && and.Op == token.LAND {
					findings = append(findings, finding{and, mixedMessage})
				}
			}
		}
	}
	return findings
}

// headerOf returns the init statement of an if or a switch, and what selects the branch. init is nil if there is none.
func headerOf(node ast.Node) (init ast.Stmt, conditions []ast.Node) {
	switch s := node.(type) {
	case *ast.IfStmt:
		return s.Init, []ast.Node{s.Cond}
	case *ast.TypeSwitchStmt:
		return s.Init, []ast.Node{s.Assign}
	case *ast.SwitchStmt:
		if s.Tag != nil {
			conditions = append(conditions, s.Tag)
		}
		for _, clause := range s.Body.List {
			for _, value := range clause.(*ast.CaseClause).List {
				conditions = append(conditions, value)
			}
		}
		return s.Init, conditions
	}
	return nil, nil
}

// feedsConditions reports whether an init statement declares variables, or assigns something that a condition reads.
func feedsConditions(init ast.Stmt, conditions []ast.Node) bool {
	isRead := func(target ast.Expr) bool {
		return slices.ContainsFunc(conditions, func(condition ast.Node) bool { return mentions(condition, target) })
	}
	switch s := init.(type) {
	case *ast.AssignStmt:
		return s.Tok == token.DEFINE || slices.ContainsFunc(s.Lhs, isRead)
	case *ast.IncDecStmt:
		return isRead(s.X)
	}
	return false
}

// mentions reports whether a condition contains an expression with the same text as target.
func mentions(condition ast.Node, target ast.Expr) bool {
	text := types.ExprString(target)
	for node := range ast.Preorder(condition) {
		if e, ok := node.(ast.Expr); ok && types.ExprString(e) == text {
			return true
		}
	}
	return false
}
