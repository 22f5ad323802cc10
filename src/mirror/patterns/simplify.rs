//! Bounds the work of translating a parsed pattern, which precedes the compiler's size limit.
//!
//! For `(?i)`, the library would visit every Unicode character of every class. Java ignores only
//! the case of ASCII letters, so the flag is removed here, and the other case is spelt out.

use regex_syntax::ast::{
    Ast, ClassAsciiKind, ClassBracketed, ClassSet, ClassSetItem, ClassSetRange, ClassSetUnion,
    Flag, Flags, FlagsItemKind, GroupKind, Literal, LiteralKind,
};

/// Merging classes takes quadratic time in their ranges, of which one like `\pL` has hundreds.
const UNICODE_CLASS_COST: usize = 128;

/// Rewrites a pattern, and returns the cost of its classes. The parser limits the depth.
pub(super) fn simplify(ast: &mut Ast, ignores_case: &mut bool) -> usize {
    match ast {
        Ast::Concat(all) => all.asts.iter_mut().map(|it| simplify(it, ignores_case)).sum(),
        Ast::Alternation(any) => any.asts.iter_mut().map(|it| simplify(it, ignores_case)).sum(),
        Ast::Repetition(repetition) => simplify(&mut repetition.ast, ignores_case),
        Ast::Group(group) => {
            let mut inside = *ignores_case;
            if let GroupKind::NonCapturing(flags) = &mut group.kind {
                take_flag(flags, &mut inside);
            }
            simplify(&mut group.ast, &mut inside)
        }
        Ast::Flags(set) => {
            take_flag(&mut set.flags, ignores_case);
            0
        }
        Ast::Literal(letter) if *ignores_case && letter.c.is_ascii_alphabetic() => {
            let (span, mut item) = (letter.span, ClassSetItem::Literal((**letter).clone()));
            simplify_item(&mut item, true);
            let kind = ClassSet::Item(item);
            *ast = Ast::class_bracketed(ClassBracketed { span, negated: false, kind });
            0
        }
        Ast::ClassBracketed(class) => simplify_set(&mut class.kind, *ignores_case),
        Ast::ClassUnicode(_) | Ast::ClassPerl(_) => UNICODE_CLASS_COST,
        Ast::Empty(_) | Ast::Literal(_) | Ast::Dot(_) | Ast::Assertion(_) => 0,
    }
}

fn take_flag(flags: &mut Flags, ignores_case: &mut bool) {
    *ignores_case = flags.flag_state(Flag::CaseInsensitive).unwrap_or(*ignores_case);
    flags.items.retain(|item| item.kind != FlagsItemKind::Flag(Flag::CaseInsensitive));
}

fn simplify_set(set: &mut ClassSet, ignores_case: bool) -> usize {
    match set {
        ClassSet::Item(item) => simplify_item(item, ignores_case),
        ClassSet::BinaryOp(both) => {
            simplify_set(&mut both.lhs, ignores_case) + simplify_set(&mut both.rhs, ignores_case)
        }
    }
}

fn simplify_item(item: &mut ClassSetItem, ignores_case: bool) -> usize {
    let (first, last) = match item {
        ClassSetItem::Literal(one) => (one.c, one.c),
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
            return union.items.iter_mut().map(|it| simplify_item(it, ignores_case)).sum();
        }
    };
    if ignores_case {
        let span = *item.span();
        let other_case = |c: char| {
            let c = if c.is_ascii_lowercase() {
                c.to_ascii_uppercase()
            } else {
                c.to_ascii_lowercase()
            };
            Literal { span, kind: LiteralKind::Verbatim, c }
        };
        let letters = [('a', 'z'), ('A', 'Z')].map(|(a, z)| (first.max(a), last.min(z)));
        let added = letters.into_iter().filter(|(start, end)| start <= end).map(|(start, end)| {
            ClassSetItem::Range(ClassSetRange {
                span,
                start: other_case(start),
                end: other_case(end),
            })
        });
        *item = ClassSetItem::Union(ClassSetUnion {
            span,
            items: added.chain([item.clone()]).collect(),
        });
    }
    1
}
