"""What the rules ask of the source files, from one reading: there are a thousand."""

import ast
from pathlib import Path

ROOT = Path(__file__).parents[2]
_Function = ast.FunctionDef | ast.AsyncFunctionDef
_Import = ast.Import | ast.ImportFrom


class Source:
    def __init__(self, path):
        text = path.read_text()
        tree = ast.parse(text)
        nodes = list(ast.walk(tree))
        self.name = str(path.relative_to(ROOT))
        self.module = ".".join(path.relative_to(ROOT / "src").with_suffix("").parts)
        self.module = self.module.removesuffix(".__init__")
        self.has_docstring = ast.get_docstring(tree) is not None
        self.statements = len(tree.body)
        self.classes = [node.name for node in tree.body if isinstance(node, ast.ClassDef)]
        self.docstrings = [
            ast.get_docstring(node, clean=False) or ""
            for node in nodes
            if isinstance(node, _Function | ast.ClassDef | ast.Module)
        ]
        self.imports = [node for node in nodes if isinstance(node, _Import)]
        self.words = {node.attr for node in nodes if isinstance(node, ast.Attribute)}
        self.words |= {node.value for node in nodes if isinstance(node, ast.Constant)}
        self.sizes = {self.name: text.count("\n")}
        for node in nodes:
            if isinstance(node, _Function):
                self.sizes[f"{self.name}:{node.name}"] = (node.end_lineno or 0) - node.lineno + 1


SOURCES = [Source(path) for path in sorted((ROOT / "src" / "sampan").rglob("*.py"))]
