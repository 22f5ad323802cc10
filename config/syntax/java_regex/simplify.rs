//! Bounds the cost of translating a parsed pattern. The regex compiler has a size limit, but that
//! applies only after the translation.
//!
//! For `(?i)`, the regex library would visit every Unicode character of every class. Java ignores
//! only the case of ASCII letters, so this module removes the flag, and adds the other case of
//! each ASCII letter to the pattern.

use regex_syntax::ast::{
    Ast, ClassAsciiKind, ClassBracketed, ClassSet, ClassSetItem, ClassSetRange, ClassSetUnion,
    Flag, Flags, FlagsItemKind, GroupKind, Literal, LiteralKind, Span,
};

/// The cost of a Unicode class, where a literal or a range costs 1. A class like `\pL` has
/// hundreds of ranges, and merging classes takes quadratic time in their ranges.
const UNICODE_CLASS_COST: usize = 128;

/// Rewrites a pattern without `(?i)`, and returns the cost of its character classes. The parser's
/// nesting limit bounds the recursion.
pub fn simplify(ast: &mut Ast, ignores_case: &mut bool) -> usize {
    match ast {
        Ast::Concat(concat) => {
            concat.asts.iter_mut().map(|child| simplify(child, ignores_case)).sum()
        }
        Ast::Alternation(alternation) => {
            alternation.asts.iter_mut().map(|child| simplify(child, ignores_case)).sum()
        }
        Ast::Repetition(repetition) => simplify(&mut repetition.ast, ignores_case),
        Ast::Group(group) => {
            let mut group_ignores_case = *ignores_case;
            if let GroupKind::NonCapturing(flags) = &mut group.kind {
                take_flag(flags, &mut group_ignores_case);
            }
            simplify(&mut group.ast, &mut group_ignores_case)
        }
        Ast::Flags(set) => {
            take_flag(&mut set.flags, ignores_case);
            0
        }
        Ast::Literal(letter) if *ignores_case && letter.c.is_ascii_alphabetic() => {
            let span = letter.span;
            let mut item = ClassSetItem::Literal((**letter).clone());
            simplify_item(&mut item, *ignores_case);
            let kind = ClassSet::Item(item);
            *ast = Ast::class_bracketed(ClassBracketed { span, negated: false, kind });
            0
        }
        Ast::ClassBracketed(class) => simplify_set(&mut class.kind, *ignores_case),
        Ast::ClassUnicode(_) | Ast::ClassPerl(_) => UNICODE_CLASS_COST,
        Ast::Empty(_) | Ast::Literal(_) | Ast::Dot(_) | Ast::Assertion(_) => 0,
    }
}

/// Removes the case-insensitive flag, and stores its value in `ignores_case`.
fn take_flag(flags: &mut Flags, ignores_case: &mut bool) {
    *ignores_case = flags.flag_state(Flag::CaseInsensitive).unwrap_or(*ignores_case);
    flags.items.retain(|item| item.kind != FlagsItemKind::Flag(Flag::CaseInsensitive));
    flags.items.pop_if(|item| item.kind == FlagsItemKind::Negation);
}

fn simplify_set(set: &mut ClassSet, ignores_case: bool) -> usize {
    match set {
        ClassSet::Item(item) => simplify_item(item, ignores_case),
        ClassSet::BinaryOp(operation) => {
            simplify_set(&mut operation.lhs, ignores_case)
                + simplify_set(&mut operation.rhs, ignores_case)
        }
    }
}

fn simplify_item(item: &mut ClassSetItem, ignores_case: bool) -> usize {
    let (first, last) = match item {
        ClassSetItem::Literal(literal) => (literal.c, literal.c),
        ClassSetItem::Range(range) => (range.start.c, range.end.c),
        ClassSetItem::Ascii(class) => {
            if ignores_case && matches!(class.kind, ClassAsciiKind::Lower | ClassAsciiKind::Upper)
            {
                class.kind = ClassAsciiKind::Alpha;
            }
            return 1;
        }
        ClassSetItem::Empty(_) => return 1,
        ClassSetItem::Unicode(_) | ClassSetItem::Perl(_) => return UNICODE_CLASS_COST,
        ClassSetItem::Bracketed(class) => return 1 + simplify_set(&mut class.kind, ignores_case),
        ClassSetItem::Union(union) => {
            return union.items.iter_mut().map(|member| simplify_item(member, ignores_case)).sum();
        }
    };
    if ignores_case {
        add_other_case(item, first, last);
    }
    1
}

/// Extends an item that covers `first..=last` with the other case of its ASCII letters.
fn add_other_case(item: &mut ClassSetItem, first: char, last: char) {
    let span = *item.span();
    let mut items = Vec::new();
    for alphabet in ['a'..='z', 'A'..='Z'] {
        let start = first.max(*alphabet.start());
        let end = last.min(*alphabet.end());
        if start <= end {
            let range =
                ClassSetRange { span, start: other_case(span, start), end: other_case(span, end) };
            items.push(ClassSetItem::Range(range));
        }
    }
    items.push(item.clone());
    *item = ClassSetItem::Union(ClassSetUnion { span, items });
}

/// The literal for an ASCII letter in its other case.
fn other_case(span: Span, letter: char) -> Literal {
    let swapped = if letter.is_ascii_lowercase() {
        letter.to_ascii_uppercase()
    } else {
        letter.to_ascii_lowercase()
    };
    Literal { span, kind: LiteralKind::Verbatim, c: swapped }
}
