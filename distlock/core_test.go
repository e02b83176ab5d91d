package distlock

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// Whatever package core offers to an application is here too, by the same name.
func TestEverythingOfCoreIsHere(t *testing.T) {
	there, here := exported(t, coreDir(t)), exported(t, ".")
	if len(there) < 40 {
		t.Fatalf("only %d names were found in core", len(there))
	}
	// Few programs need these. The last two are for the authors of schedulers.
	onlyInCore := []string{"ErrorClass", "Unreachable", "NotReady", "Refused", "Denied", "Misconfigured", "Unsupported", "Option", "CronInZone", "Restarter", "StartResult"}
	for name := range there {
		if !here[name] && !slices.Contains(onlyInCore, name) {
			t.Errorf("core.%s is not re-exported", name)
		}
	}
}

// The go command shows nothing of the type behind an alias, so the comment of each one
// lists its methods and fields.
func TestAliasesListTheirMethods(t *testing.T) {
	members := make(map[string][]string)
	specs(t, coreDir(t), func(ts *ast.TypeSpec) {
		fields := new(ast.FieldList)
		switch typ := ts.Type.(type) {
		case *ast.InterfaceType:
			fields = typ.Methods
		case *ast.StructType:
			fields = typ.Fields
		}
		for _, f := range fields.List {
			for _, id := range f.Names {
				if id.IsExported() {
					members[ts.Name.Name] = append(members[ts.Name.Name], id.Name)
				}
			}
		}
	}, func(recv string, d *ast.FuncDecl) { members[recv] = append(members[recv], d.Name.Name) })
	found := 0
	specs(t, ".", func(ts *ast.TypeSpec) {
		for _, m := range members[ts.Name.Name] {
			if ts.Assign == 0 {
				return
			}
			found++
			if !strings.Contains(ts.Doc.Text(), "\t"+m) {
				t.Errorf("the comment of the alias %s does not list %s", ts.Name.Name, m)
			}
		}
	}, nil)
	if found < 80 {
		t.Errorf("only %d methods and fields were looked for", found)
	}
}

// The comment of each alias links to the type that has the methods.
func TestAliasesLinkToTheirTypes(t *testing.T) {
	specs(t, ".", func(ts *ast.TypeSpec) {
		target, _, _ := strings.Cut(types.ExprString(ts.Type), "[")
		if doc := ts.Doc.Text(); ts.Assign != 0 && !strings.Contains(doc, "Deprecated:") && !strings.Contains(doc, "["+target+"]") {
			t.Errorf("the comment of the alias %s has no link to %s", ts.Name.Name, target)
		}
	}, nil)
}

// specs calls each for the types, and method for the exported methods, of a package.
func specs(t *testing.T, dir string, each func(*ast.TypeSpec), method func(recv string, d *ast.FuncDecl)) {
	t.Helper()
	for _, pkg := range parse(t, dir, parser.ParseComments) {
		for _, file := range pkg.Files {
			for _, decl := range file.Decls {
				switch d := decl.(type) {
				case *ast.GenDecl:
					for _, s := range d.Specs {
						if ts, ok := s.(*ast.TypeSpec); ok {
							each(ts)
						}
					}
				case *ast.FuncDecl:
					if method == nil || d.Recv == nil || !d.Name.IsExported() {
						continue
					}
					recv := d.Recv.List[0].Type
					if star, ok := recv.(*ast.StarExpr); ok {
						recv = star.X
					}
					method(recv.(*ast.Ident).Name, d)
				}
			}
		}
	}
}

// coreDir returns where the source of package core is.
func coreDir(t *testing.T) string {
	t.Helper()
	dir, err := exec.CommandContext(t.Context(), "go", "list", "-f", "{{.Dir}}", "github.com/distlock/distlock-go/core").Output()
	if err != nil {
		t.Skipf("the go command cannot tell where core is: %v", err)
	}
	return strings.TrimSpace(string(dir))
}

func parse(t *testing.T, dir string, mode parser.Mode) map[string]*ast.Package { //nolint:staticcheck // See below.
	t.Helper()
	notTest := func(f fs.FileInfo) bool { return !strings.HasSuffix(f.Name(), "_test.go") }
	//nolint:staticcheck // The packages that it would resolve are not needed.
	pkgs, err := parser.ParseDir(token.NewFileSet(), dir, notTest, mode)
	if err != nil {
		t.Fatal(err)
	}
	return pkgs
}

// exported returns the exported names that a package declares at its top level.
func exported(t *testing.T, dir string) map[string]bool {
	t.Helper()
	names := make(map[string]bool)
	add := func(id *ast.Ident) {
		if id.IsExported() {
			names[id.Name] = true
		}
	}
	for _, pkg := range parse(t, dir, 0) {
		for _, file := range pkg.Files {
			for _, decl := range file.Decls {
				switch d := decl.(type) {
				case *ast.FuncDecl:
					if d.Recv == nil {
						add(d.Name)
					}
				case *ast.GenDecl:
					for _, spec := range d.Specs {
						switch s := spec.(type) {
						case *ast.TypeSpec:
							add(s.Name)
						case *ast.ValueSpec:
							for _, id := range s.Names {
								add(id)
							}
						}
					}
				}
			}
		}
	}
	return names
}
