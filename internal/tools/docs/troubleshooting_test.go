package docs

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Every error text in the first column of the troubleshooting guide occurs in a string of the
// published code. In a quoted text, "…" stands for a formatting verb.
func TestTroubleshootingQuotesRealErrors(t *testing.T) {
	t.Parallel()
	messages := publishedStrings(t)
	rows := regexp.MustCompile("(?m)^\\| (`[^|]+) \\|").FindAllStringSubmatch(read(t, "docs/troubleshooting.md"), -1)
	require.NotEmpty(t, rows)
	for _, row := range rows {
		for _, quoted := range codeSpan.FindAllStringSubmatch(row[1], -1) {
			text := regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(quoted[1]), "…", "%[a-z]"))
			if !slices.ContainsFunc(messages, text.MatchString) {
				t.Errorf("docs/troubleshooting.md quotes %q, which no error contains", quoted[1])
			}
		}
	}
}

// publishedStrings returns the string literals of the published modules, without their tests.
func publishedStrings(t *testing.T) (all []string) {
	t.Helper()
	skipped := []string{".git", ".cache", "internal", "examples", "core/locktest", "core/record/recordtest"}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && slices.Contains(skipped, strings.TrimPrefix(filepath.ToSlash(path), root+"/")) {
			return filepath.SkipDir
		}
		if !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for n := range ast.Preorder(file) {
			if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
				text, err := strconv.Unquote(literal.Value)
				if err != nil {
					return err
				}
				all = append(all, text)
			}
		}
		return nil
	})
	require.NoError(t, err)
	return all
}
