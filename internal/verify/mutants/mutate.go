//go:build unix

package mutants

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"regexp"
	"strings"
)

// mutate returns every mutant of a file: each condition negated, each comparison
// moved by one, each statement that is a call, an assignment or a send removed,
// each defer removed, each break or continue removed. Their numbers begin with
// first.
func mutate(file string, src []byte, first int) ([]Mutant, error) {
	fset := token.NewFileSet()
	f, err := parser.ParseFile(fset, file, src, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	p := &planter{fset: fset, src: src, file: file, first: first, seen: map[string]int{}}
	for _, d := range f.Decls {
		if fn, ok := d.(*ast.FuncDecl); ok && fn.Body != nil {
			p.in = name(fn)
			p.function = p.oneLine(fn)
			p.statements(fn.Body.List)
		}
	}
	return p.planted, nil
}

func name(fn *ast.FuncDecl) string {
	if fn.Recv == nil {
		return fn.Name.Name
	}
	t := fn.Recv.List[0].Type
	if s, ok := t.(*ast.StarExpr); ok {
		t = s.X
	}
	if id, ok := t.(*ast.Ident); ok {
		return id.Name + "." + fn.Name.Name
	}
	return fn.Name.Name
}

// A planter walks a file and plants a mutant wherever one is possible.
type planter struct {
	fset     *token.FileSet
	src      []byte
	file     string
	first    int
	in       string         // the function's name
	function string         // see Mutant.function
	seen     map[string]int // how often each description has occurred, to number duplicates
	planted  []Mutant
}

// on is the switch of the next mutant.
func (p *planter) on() string { return on(p.first + len(p.planted)) }

// plant makes a mutant of a node, with the text to insert before and after it.
func (p *planter) plant(n ast.Node, what, before, after string) {
	text := fmt.Sprintf("%s: %s: %s", p.in, what, p.text(n))
	p.seen[text]++
	if k := p.seen[text]; k > 1 {
		text += fmt.Sprintf(" (%d)", k)
	}
	at := p.fset.Position(n.Pos())
	p.planted = append(p.planted, Mutant{
		File: p.file, Line: at.Line, What: text, function: p.function, number: p.first + len(p.planted),
		from: at.Offset, to: p.fset.Position(n.End()).Offset, before: before, after: after,
	})
}

// oneLine is the source of a node on one line, without comments.
func (p *planter) oneLine(n ast.Node) string {
	var out bytes.Buffer
	_ = format.Node(&out, p.fset, n)
	return strings.Join(strings.Fields(out.String()), " ")
}

// text is the source of a node on one line, shortened.
func (p *planter) text(n ast.Node) string {
	s := p.oneLine(n)
	if len(s) > 70 {
		s = s[:70] + "..."
	}
	return s
}

func (p *planter) statements(list []ast.Stmt) {
	for _, s := range list {
		if removable(s) && !p.isHousekeeping(s) {
			p.plant(s, "removed", "if !"+p.on()+" { ", " }")
		}
		p.statement(s)
	}
}

// isHousekeeping reports whether no test could notice that s is switched off: s only frees a timer before it expires,
// or keeps a variable alive, as a call behind a switch does too.
func (p *planter) isHousekeeping(s ast.Stmt) bool {
	switch text := p.oneLine(s); text {
	case "defer cancel()":
		return strings.Contains(p.function, "context.WithTimeout") && !strings.Contains(p.function, "context.WithCancel")
	case "defer timer.Stop()", "defer ticker.Stop()":
		return !strings.Contains(p.function, "time.AfterFunc")
	default:
		return strings.HasPrefix(strings.TrimPrefix(text, "defer "), "runtime.KeepAlive(")
	}
}

// removable reports whether the program still compiles, as a rule, without s.
func removable(s ast.Stmt) bool {
	switch s := s.(type) {
	case *ast.ExprStmt, *ast.DeferStmt, *ast.GoStmt, *ast.IncDecStmt, *ast.SendStmt:
		return true
	case *ast.BranchStmt:
		return s.Tok == token.BREAK || s.Tok == token.CONTINUE
	case *ast.AssignStmt:
		return s.Tok != token.DEFINE
	}
	return false
}

func (p *planter) statement(s ast.Stmt) {
	switch s := s.(type) {
	case *ast.BlockStmt:
		p.statements(s.List)
	case *ast.IfStmt:
		p.condition(s.Cond)
		p.statements(s.Body.List)
		if s.Else != nil {
			p.statement(s.Else)
		}
	case *ast.ForStmt:
		if s.Cond != nil {
			p.compare(s.Cond)
		}
		p.statements(s.Body.List)
	case *ast.RangeStmt:
		p.statements(s.Body.List)
	case *ast.SwitchStmt:
		p.clauses(s.Body, s.Tag == nil)
	case *ast.TypeSwitchStmt:
		p.clauses(s.Body, false)
	case *ast.SelectStmt:
		for _, c := range s.Body.List {
			p.statements(c.(*ast.CommClause).Body)
		}
	case *ast.LabeledStmt:
		p.statement(s.Stmt)
		return
	}
	// Functions within statements: goroutines, callbacks. An else if has been visited.
	ast.Inspect(s, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.FuncLit:
			p.statements(n.Body.List)
			return false
		case *ast.IfStmt:
			return n == s
		case *ast.ReturnStmt:
			for _, r := range n.Results {
				p.compare(r)
			}
		case *ast.BlockStmt, *ast.CaseClause, *ast.CommClause:
			return false
		}
		return true
	})
}

func (p *planter) clauses(body *ast.BlockStmt, conditions bool) {
	for _, c := range body.List {
		cc := c.(*ast.CaseClause)
		if conditions {
			for _, e := range cc.List {
				p.condition(e)
			}
		}
		p.statements(cc.Body)
	}
}

// condition negates a condition, and changes its parts.
func (p *planter) condition(e ast.Expr) {
	p.plant(e, "negated", "((", ") != "+p.on()+")")
	p.compare(e)
}

var mutatedOperator = map[token.Token]token.Token{
	token.LSS: token.LEQ, token.LEQ: token.LSS, token.GTR: token.GEQ, token.GEQ: token.GTR,
	token.LAND: token.LOR, token.LOR: token.LAND,
}

// comparisons names the functions of switchSource.
var comparisons = map[token.Token]string{token.LSS: "mutantLSS", token.LEQ: "mutantLEQ", token.GTR: "mutantGTR", token.GEQ: "mutantGEQ"}

// readsClock matches a comparison whose mutant would only move a moment by one nanosecond.
var readsClock = regexp.MustCompile(`\btime\.(Since|Until)\(`)

// compare moves the comparisons in e by one, and swaps && and ||. The swapped expression
// is inserted beside the original, and only one of them is evaluated.
func (p *planter) compare(e ast.Expr) {
	b, ok := e.(*ast.BinaryExpr)
	if !ok {
		return
	}
	if comparisons[b.Op] != "" && readsClock.Match(p.source(b)) {
		return
	}
	op, mutable := mutatedOperator[b.Op]
	what := b.Op.String() + " became " + op.String()
	if call := comparisons[b.Op]; call != "" {
		p.plant(b, what, fmt.Sprintf("%s(%d, ", call, p.first+len(p.planted)), ")")
		p.planted[len(p.planted)-1].comparison = p.fset.Position(b.OpPos).Offset
	} else if mutable {
		other := fmt.Sprintf("(%s) %s (%s)", p.source(b.X), op, p.source(b.Y))
		p.plant(b, what, "("+p.on()+" && ("+other+") || !"+p.on()+" && (", "))")
	}
	p.compare(b.X)
	p.compare(b.Y)
}

func (p *planter) source(n ast.Node) []byte {
	return p.src[p.fset.Position(n.Pos()).Offset:p.fset.Position(n.End()).Offset]
}
