//! Follows the grammar and the scopes of Lua 5.1 (section 8 of its manual) in one pass, and applies the rules of `Value`.
//! It builds no tree, and needs no precedence, because the result of every operator is unknown. A method returns `None`
//! if the script may use an undeclared key, or is malformed.

use smallvec::SmallVec;

use super::lexer::Token::{End, Fixed, Literal, Name};
use super::lexer::{self, Token};
use super::value::{Value, escape_all};

/// The analysis gives up on a script that has more nested blocks and expressions, more variables in scope, or a longer
/// list. These bound its stack, its time for a name, and its memory.
pub const DEPTH_MAX: usize = 64;
pub const VARIABLES_MAX: usize = 256;
pub const LIST_MAX: usize = 256;

type List<T> = SmallVec<T, 6>;

/// Returns whether Lua code, without a shebang, uses only declared keys.
pub fn accepts(mut rest: &[u8], is_library: bool) -> bool {
    let token = lexer::next(&mut rest);
    let mut parser =
        Parser { token, rest, variables: Vec::new(), depth: 0, is_library, is_in_function: false };
    // A function may be named `return`, and callers pass names too.
    parser.peek() != End && parser.block().is_some() && parser.token == End
}

struct Parser<'a> {
    token: Token<'a>,
    /// The source after `token`.
    rest: &'a [u8],
    /// The local variables in scope, with the innermost last.
    variables: Vec<(&'a [u8], Value<'a>)>,
    depth: usize,
    is_library: bool,
    is_in_function: bool,
}

/// Statements.
impl<'a> Parser<'a> {
    fn block(&mut self) -> Option<()> {
        self.scoped(Self::statements)
    }

    fn statements(&mut self) -> Option<()> {
        while !self.is_at_end_of_block() {
            self.statement()?;
            self.take(b";");
        }
        Some(())
    }

    fn is_at_end_of_block(&self) -> bool {
        matches!(self.token, End | Fixed(b"end" | b"else" | b"elseif" | b"until"))
    }

    fn statement(&mut self) -> Option<()> {
        if matches!(self.token, Name(_) | Fixed(b"(")) {
            return self.call_or_assignment();
        }
        let Fixed(keyword) = self.advance() else { return None };
        match keyword {
            b"do" => self.block_and_end(),
            b"while" => {
                self.expression_before(b"do")?;
                self.block_and_end()
            }
            // The condition sees the variables of the block.
            b"repeat" => self.scoped(|parser| {
                parser.statements()?;
                parser.require(b"until")?;
                parser.expression()?.escape().map(drop)
            }),
            b"if" => self.branches(),
            b"for" => self.scoped(Self::for_loop),
            b"function" => self.function_statement(),
            b"local" => self.local(),
            b"return" if !self.is_at_end_of_block() && self.token != Fixed(b";") => {
                escape_all(&self.list(Self::expression)?)
            }
            b"return" | b"break" => Some(()),
            _ => None,
        }
    }

    fn block_and_end(&mut self) -> Option<()> {
        self.block()?;
        self.require(b"end")
    }

    fn branches(&mut self) -> Option<()> {
        loop {
            self.expression_before(b"then")?;
            self.block()?;
            if !self.take(b"elseif") {
                self.take(b"else");
                return self.block_and_end();
            }
        }
    }

    fn for_loop(&mut self) -> Option<()> {
        let names = self.list(Self::name)?;
        if !self.take(b"=") {
            self.require(b"in")?;
        }
        let mut values = self.list(Self::expression)?;
        values = if values[..] == [Value::KeyIterator] {
            SmallVec::from([Value::Unknown, Value::Key])
        } else {
            escape_all(&values)?;
            List::new()
        };
        self.declare(&names, &values)?;
        self.require(b"do")?;
        self.block_and_end()
    }

    fn local(&mut self) -> Option<()> {
        if self.take(b"function") {
            let name = self.name()?;
            self.declare(&[name], &[self.function_value()])?;
            return self.function_body(false).map(drop);
        }
        let names = self.list(Self::name)?;
        let values =
            if self.take(b"=") { self.list(|it| it.expression()?.stored())? } else { List::new() };
        self.declare(&names, &values)
    }

    fn function_statement(&mut self) -> Option<()> {
        self.variable()?.assign()?;
        let mut is_method = false;
        while matches!(self.token, Fixed(b"." | b":")) {
            is_method = self.advance() == Fixed(b":");
            self.name()?;
        }
        self.function_body(is_method)?.escape().map(drop)
    }

    fn call_or_assignment(&mut self) -> Option<()> {
        let targets = self.list(Self::suffixed)?;
        if targets[..] == [Value::Several] {
            return Some(());
        }
        targets.into_iter().try_for_each(Value::assign)?;
        self.require(b"=")?;
        escape_all(&self.list(Self::expression)?)
    }

    /// Every function of a library is assumed to be registered, and may be used for nothing else.
    fn function_value(&self) -> Value<'a> {
        if self.is_library { Value::Callback } else { Value::Unknown }
    }

    fn function_body(&mut self, is_method: bool) -> Option<Value<'a>> {
        let is_nested = std::mem::replace(&mut self.is_in_function, true);
        // In a library, a closure could keep the keys of one call for the next.
        if is_nested && self.is_library {
            return None;
        }
        self.require(b"(")?;
        let mut names = List::new();
        if self.token != Fixed(b")") {
            // Lua 5.1 declares the variable `arg` for the extra arguments.
            names = self.list(|it| if it.take(b"...") { Some(&b"arg"[..]) } else { it.name() })?;
        }
        self.require(b")")?;
        if is_method {
            names.insert(0, b"self");
        }
        let gets_keys = self.is_library && names.first().is_some_and(|&name| name != b"arg");
        self.scoped(|parser| {
            parser.declare(&names, gets_keys.then_some(Value::KeyTable).as_slice())?;
            parser.block_and_end()
        })?;
        self.is_in_function = is_nested;
        Some(self.function_value())
    }
}

/// Expressions.
impl<'a> Parser<'a> {
    fn expression(&mut self) -> Option<Value<'a>> {
        self.scoped(|parser| {
            let mut value = parser.operand()?;
            while let Fixed(
                b"+" | b"-" | b"*" | b"/" | b"%" | b"^" | b".." | b"==" | b"~=" | b"<" | b"<="
                | b">" | b">=" | b"and" | b"or",
            ) = parser.token
            {
                parser.advance();
                value = value.escape().and(parser.operand()?.escape())?;
            }
            Some(value)
        })
    }

    /// Parses an expression whose value is not followed, and the token that ends it.
    fn expression_before(&mut self, end: &[u8]) -> Option<()> {
        self.expression()?.escape()?;
        self.require(end)
    }

    fn operand(&mut self) -> Option<Value<'a>> {
        if matches!(self.token, Name(_) | Fixed(b"(")) {
            return self.suffixed();
        }
        match self.advance() {
            Literal(Some(text)) => Some(Value::Literal(text)),
            Literal(None) | Fixed(b"nil" | b"true" | b"false") => Some(Value::Unknown),
            Fixed(b"...") => Some(Value::Several),
            Fixed(b"{") => self.table(),
            Fixed(b"function") => self.function_body(false),
            Fixed(b"#" | b"-" | b"not") => match self.scoped(Self::operand)? {
                // Only `^` binds more tightly than these.
                Value::KeyTable if self.token != Fixed(b"^") => Some(Value::Unknown),
                value => value.escape(),
            },
            Fixed(_) | Name(_) | Token::Unterminated | End => None,
        }
    }

    /// Parses a variable or an expression in parentheses, and the indexes and calls that follow it.
    fn suffixed(&mut self) -> Option<Value<'a>> {
        let mut value = if self.take(b"(") {
            let value = self.expression()?.stored()?;
            self.require(b")")?;
            value
        } else {
            self.variable()?
        };
        loop {
            value = if self.take(b".") {
                value.index(Some(self.name()?))?
            } else if self.take(b"[") {
                self.expression_before(b"]")?;
                value.index(None)?
            } else if self.take(b":") {
                self.name()?;
                value.escape()?
            } else if self.take(b"(") {
                let is_empty = self.token == Fixed(b")");
                let arguments = if is_empty { List::new() } else { self.list(Self::expression)? };
                self.require(b")")?;
                value.call(&arguments)?
            } else if matches!(self.token, Literal(_) | Fixed(b"{")) {
                value.call(&[self.operand()?])?
            } else {
                return Some(value);
            };
        }
    }

    fn table(&mut self) -> Option<Value<'a>> {
        let mut table = Value::Unknown;
        while !self.take(b"}") {
            if self.take(b"[") {
                self.expression_before(b"]")?;
                self.require(b"=")?;
            } else if self.peek() == Fixed(b"=") {
                self.name()?;
                self.advance();
            }
            if self.expression()?.stored()? == Value::Callback {
                table = Value::Callback;
            }
            if !self.take(b",") {
                self.take(b";");
            }
        }
        Some(table)
    }
}

/// Scopes and tokens.
impl<'a> Parser<'a> {
    /// Parses something nested, and then forgets the variables that it has declared.
    fn scoped<T>(&mut self, parse: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        if self.depth == DEPTH_MAX {
            return None;
        }
        let outer = self.variables.len();
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        self.variables.truncate(outer);
        parsed
    }

    fn declare(&mut self, names: &[&'a [u8]], values: &[Value<'a>]) -> Option<()> {
        let values = values.iter().copied().chain(std::iter::repeat(Value::Unknown));
        self.variables.extend(names.iter().copied().zip(values));
        (self.variables.len() <= VARIABLES_MAX).then_some(())
    }

    fn variable(&mut self) -> Option<Value<'a>> {
        let name = self.name()?;
        let local = self.variables.iter().rfind(|(it, _)| *it == name);
        local.map(|(_, value)| *value).or_else(|| Value::of_global(name, self.is_library))
    }

    /// Parses one or more items with commas between them.
    fn list<T>(&mut self, item: fn(&mut Self) -> Option<T>) -> Option<List<T>> {
        let mut items = List::new();
        while items.len() < LIST_MAX {
            items.push(item(self)?);
            if !self.take(b",") {
                return Some(items);
            }
        }
        None
    }

    fn name(&mut self) -> Option<&'a [u8]> {
        if let Name(name) = self.advance() { Some(name) } else { None }
    }

    fn require(&mut self, fixed: &[u8]) -> Option<()> {
        self.take(fixed).then_some(())
    }

    fn take(&mut self, fixed: &[u8]) -> bool {
        let is_next = self.token == Fixed(fixed);
        if is_next {
            self.advance();
        }
        is_next
    }

    fn advance(&mut self) -> Token<'a> {
        std::mem::replace(&mut self.token, lexer::next(&mut self.rest))
    }

    /// Returns the token after `token`.
    fn peek(&self) -> Token<'a> {
        lexer::next(&mut { self.rest })
    }
}
