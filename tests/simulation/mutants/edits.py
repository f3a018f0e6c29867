"""Describes a mutation by the AST node that it replaces, regardless of identifiers and formatting."""

import ast
from enum import StrEnum
from types import ModuleType
from typing import NamedTuple

ORDERINGS = (ast.Lt, ast.LtE, ast.Gt, ast.GtE)


class Kind(StrEnum):
    """The kinds of mutation that mutmut generates."""

    NONE = "none"  # A value becomes None, or None becomes a value.
    FLAG = "flag"  # True and False are swapped.
    NUMBER = "number"  # A number grows by one.
    STRING = "string"  # A string is padded, or changes its case.
    BOUNDARY = "boundary"  # < and <=, or > and >=, are swapped.
    NEGATION = "negation"  # A condition is inverted.
    AND_OR = "and-or"  # The two operators are swapped.
    BRANCH = "branch"  # A conditional expression always takes the same branch.
    OPERATOR = "operator"  # An arithmetic operator is replaced.
    ARGUMENT = "argument"  # An argument is omitted.
    OTHER = "other"  # For example, a method, a break or a case is replaced or removed.


class Edit(NamedTuple):
    """The smallest AST node that differs between two versions of a function.

    Attributes:
        parents: The AST nodes that enclose ``old``, innermost first.
        module: The module that defines the function.
    """

    old: ast.AST
    new: ast.AST
    parents: tuple[ast.AST, ...]
    module: ModuleType

    @property
    def kind(self) -> Kind:
        match self.old, self.new:
            case (ast.Constant(None), _) | (_, ast.Constant(None)):
                kind = Kind.NONE
            case ast.Constant(value), ast.Constant():
                kind = {bool: Kind.FLAG, str: Kind.STRING, bytes: Kind.STRING}.get(type(value), Kind.NUMBER)
            case ast.cmpop(), _:
                kind = Kind.BOUNDARY if isinstance(self.old, ORDERINGS) else Kind.NEGATION
            case _, ast.BoolOp(values=[_, ast.Constant(bool())]):
                kind = Kind.BRANCH
            case ast.UnaryOp(ast.Not()), _:
                kind = Kind.NEGATION
            case ast.boolop() | ast.BoolOp(), _:
                kind = Kind.AND_OR
            case ast.operator() | ast.unaryop() | ast.AugAssign() | ast.BinOp(), _:
                kind = Kind.OPERATOR
            case ast.Call(), ast.Call():
                kind = Kind.ARGUMENT
            case _:
                kind = Kind.OTHER
        return kind


def edit_between(original: str, changed: str, module: ModuleType) -> Edit:
    """Return the smallest AST difference between the original and the mutated source of a function."""
    edit = Edit(ast.parse(original), ast.parse(changed), parents=(), module=module)
    while type(edit.old) is type(edit.new):
        old, new = list(ast.iter_child_nodes(edit.old)), list(ast.iter_child_nodes(edit.new))
        differing = [(one, other) for one, other in zip(old, new, strict=False) if ast.dump(one) != ast.dump(other)]
        if len(old) != len(new) or len(differing) != 1:
            break
        edit = Edit(*differing[0], parents=(edit.old, *edit.parents), module=module)
    return edit
