//go:build unix

package mutants

import (
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Only long tests plant the hand-written defects. This test says at once if a change removes the text that one replaces.
func TestEveryEditStillApplies(t *testing.T) {
	t.Chdir("../../..")
	files, err := exec.CommandContext(t.Context(), "git", "grep", "-l", "--untracked", `mutants\.Edit{`, "--", "*_test.go").Output()
	require.NoError(t, err)
	for path := range strings.FieldsSeq(string(files)) {
		edits := editsIn(t, path)
		require.NotEmpty(t, edits, path)
		for _, e := range edits {
			_, err := edited(".", []Edit{e})
			assert.NoError(t, err, "a defect of %s", path)
		}
	}
}

// editsIn returns the literals of a file that have the field Old. Their fields must be constants.
func editsIn(t *testing.T, path string) (edits []Edit) {
	positions := token.NewFileSet()
	siblings, err := filepath.Glob(filepath.Join(filepath.Dir(path), "*.go"))
	require.NoError(t, err)
	files := make([]*ast.File, len(siblings))
	for i, sibling := range siblings {
		files[i], err = parser.ParseFile(positions, sibling, nil, 0)
		require.NoError(t, err)
	}
	info := &types.Info{Types: make(map[ast.Expr]types.TypeAndValue)}
	checker := types.Config{Error: func(error) {}} // Constants are evaluated although the imports are missing.
	_, _ = checker.Check("", positions, files, info)
	for node := range ast.Preorder(files[slices.Index(siblings, path)]) {
		literal, ok := node.(*ast.CompositeLit)
		if !ok {
			continue
		}
		fields := make(map[string]constant.Value)
		for _, element := range literal.Elts {
			if field, ok := element.(*ast.KeyValueExpr); ok {
				fields[types.ExprString(field.Key)] = info.Types[field.Value].Value
			}
		}
		if old, isEdit := fields["Old"]; isEdit {
			require.True(t, old != nil && fields["File"] != nil, "%s: File and Old must be constants", positions.Position(node.Pos()))
			edits = append(edits, Edit{File: constant.StringVal(fields["File"]), Old: constant.StringVal(old)})
		}
	}
	return edits
}
