/** Parses YAML into a small tree, and words its faults. The library's own messages are never shown: they quote the file. */
import { createRequire } from 'node:module';
import type { CST, Document, ErrorCode, ParsedNode, Scalar } from 'yaml';

/** Loads the YAML library on first use, so that a command that needs no YAML starts faster. */
export const yaml = (): typeof import('yaml') => createRequire(import.meta.url)('yaml');

/** Makes a number of a reference, which otherwise yields a text. */
export const NUMBER_TAG = '!number';
/** Marks a text that is taken exactly as it is written. */
export const LITERAL_TAG = '!literal';

/** Stands for `<<` without quotes. No file has a zero byte (written-text.ts). */
export const MERGE_KEY = '\0<<';

interface Placed {
  /** The position in the text. */
  readonly offset: number;
  readonly anchor: string | undefined;
}

export interface YamlScalar extends Placed {
  readonly kind: 'scalar';
  readonly text: string;
  /** A number that would print differently is its text, because `007` and `1.10` may be names. */
  readonly value: string | number | boolean | null;
  readonly tag: string | undefined;
  /** True if it has no quotes, and is no block of lines. */
  readonly isPlain: boolean;
}

export interface YamlList<Item> extends Placed {
  readonly kind: 'list';
  readonly items: readonly Item[];
}

export interface YamlPair<Value> {
  readonly key: string;
  readonly offset: number;
  readonly value: Value;
}

export interface YamlMapping<Value> extends Placed {
  readonly kind: 'mapping';
  readonly pairs: readonly YamlPair<Value>[];
}

export type WrittenNode =
  | YamlScalar
  | YamlList<WrittenNode>
  | YamlMapping<WrittenNode>
  | (Placed & { readonly kind: 'alias'; readonly name: string });

export interface YamlFault {
  readonly offset: number;
  readonly text: string;
}

/** The library needs about 100 bytes for each byte of text, so long lists and mappings are converted in parts of this many entries. */
const PART_ENTRIES = 256;
/** The parser still changes the last entries of a collection. */
const OPEN_ENTRIES = 2;

const OPTIONS = {
  customTags: [NUMBER_TAG, LITERAL_TAG].map(tag => ({ tag, resolve: (text: string) => text })),
  keepSourceTokens: true,
  uniqueKeys: false,
  schema: 'core',
  resolveKnownTags: false,
  // At a lower level, the library prints warnings that quote the file.
  logLevel: 'error' as const,
};

export const SIGN_HINT = 'A text that begins with ! or * needs quotes';
const BRACE_HINT = 'A text with braces, such as a reference or a placeholder, needs quotes';
const COMMA_HINT = 'A comma ends the value here. A text with a comma needs quotes';
const INDENT_HINT = 'Check that the line is indented like its neighbours';
const ANY_FAULT = `The line cannot be read. ${INDENT_HINT}, and put quotes around a text with special characters`;
const FAULT_TEXTS: Readonly<Partial<Record<ErrorCode, string>>> = {
  BAD_DIRECTIVE: 'A line that begins with % cannot be read. Remove it, or put quotes around it',
  BAD_DQ_ESCAPE: 'A backslash has a special meaning between double quotes. Use single quotes',
  BAD_INDENT: `The indentation is wrong, or a bracket is not closed. ${INDENT_HINT}`,
  BAD_SCALAR_START: 'A text that begins with a special character, such as @ or %, needs quotes',
  BLOCK_AS_IMPLICIT_KEY: `A value contains a colon, or runs into the next key. Put quotes around a text with ": ". ${INDENT_HINT}`,
  BLOCK_IN_FLOW: 'Entries between brackets need commas between them, and a text with ": " needs quotes',
  MISSING_CHAR: `A quote, a bracket, a colon, a comma, a dash or a blank is missing. ${INDENT_HINT}`,
  MULTILINE_IMPLICIT_KEY: `A key lacks its colon, or the blank after it. ${INDENT_HINT}`,
  RESOURCE_EXHAUSTION: 'The value is nested too deeply',
  TAB_AS_INDENT: 'The line is indented with a tab. Use blanks',
  TAG_RESOLVE_FAILED: `A tag is unknown. ${SIGN_HINT}`,
};

/** Parses a text, of whose documents at most one may have content. */
export class YamlSyntax {
  readonly root: WrittenNode | undefined;
  private readonly library = yaml();
  private readonly lines = new this.library.LineCounter();
  private readonly text: string;
  /** The entries of each collection that have been converted already. */
  private readonly parts = new Map<CST.Token | undefined, WrittenNode[]>();
  /** The earliest fault. Later ones are often its consequences. */
  fault: YamlFault | undefined;

  constructor(text: string) {
    this.text = text;
    const [first, second] = this.documentsOf(this.tokens()).filter(
      node => node.kind !== 'scalar' || node.text !== '',
    );
    if (second !== undefined)
      this.addFault(second.offset, 'A second document begins. Remove the --- before it');
    this.root = first;
  }

  lineAt(offset: number): number {
    return this.lines.linePos(offset).line;
  }

  private tokens(): CST.Token[] {
    const parser = new this.library.Parser(this.lines.addNewLine);
    const tokens: CST.Token[] = [];
    this.lines.addNewLine(0);
    for (const lexeme of new this.library.Lexer().lex(this.text)) {
      for (const token of parser.next(lexeme)) tokens.push(token);
      const open = parser.stack.at(-1);
      if (open?.type !== 'block-seq' && open?.type !== 'block-map') continue;
      if (open.items.length < PART_ENTRIES + OPEN_ENTRIES) continue;
      const value = { ...open, items: open.items.splice(0, PART_ENTRIES) } as CST.Token;
      const [part] = this.documentsOf([{ type: 'document', offset: open.offset, start: [], value }]);
      this.parts.getOrInsertComputed(open, () => []).push(part!);
    }
    return [...tokens, ...parser.end()];
  }

  private documentsOf(tokens: readonly CST.Token[]): WrittenNode[] {
    const documents = new this.library.Composer(OPTIONS).compose(tokens, true, this.text.length);
    return Array.from(documents, document => {
      this.addErrors(document);
      return this.nodeOf(document.contents, 0);
    });
  }

  private addErrors({ errors, warnings }: Document.Parsed): void {
    // The library would drop an unknown tag, and with it a password that begins with "!".
    for (const { code, pos } of [...errors, ...warnings.filter(({ code }) => code === 'TAG_RESOLVE_FAILED')])
      this.addFault(pos[0], this.faultText(code, pos[0]));
  }

  private faultText(code: ErrorCode, offset: number): string {
    if (this.text.startsWith('```', offset)) return 'The line is a code fence of Markdown. Remove it';
    return this.isAtBraces(offset) ? BRACE_HINT : (FAULT_TEXTS[code] ?? ANY_FAULT);
  }

  private isAtBraces(offset: number): boolean {
    return /\$\{|\{\{/.test(this.text.slice(Math.max(0, offset - 1), offset + 2));
  }

  private addFault(offset: number, text: string): void {
    if (offset < (this.fault?.offset ?? Number.POSITIVE_INFINITY)) this.fault = { offset, text };
  }

  private nodeOf(node: ParsedNode | null, fallbackOffset: number): WrittenNode {
    const { isAlias, isMap, isSeq, Scalar } = this.library;
    if (node === null) return scalarOf(new Scalar(null), fallbackOffset);
    const { anchor, range } = node;
    const [offset] = range;
    if (isAlias(node)) return { kind: 'alias', offset, anchor, name: node.source };
    const parts = this.parts.get(node.srcToken) ?? [];
    if (isSeq(node)) {
      if (node.flow) for (const item of node.items) this.checkComma(item, /=\d,\d$/);
      const earlier = parts.flatMap(part => (part.kind === 'list' ? part.items : []));
      const items = earlier.concat(node.items.map(item => this.nodeOf(item, offset)));
      return { kind: 'list', offset, anchor, items };
    }
    if (!isMap(node)) return scalarOf(node, offset);
    const pairs = node.items.map(({ key, value }, at) => {
      if (node.flow && value === null) this.checkComma(node.items[at - 1]?.value ?? null, /,\S$/);
      return this.pairOf(this.nodeOf(key, offset), value);
    });
    const earlier = parts.flatMap(part => (part.kind === 'mapping' ? part.pairs : []));
    return { kind: 'mapping', offset, anchor, pairs: earlier.concat(pairs) };
  }

  private pairOf(key: WrittenNode, value: ParsedNode | null): YamlPair<WrittenNode> {
    const { offset } = key;
    if (key.kind !== 'scalar')
      this.addFault(
        offset,
        key.kind === 'mapping' && this.isAtBraces(offset) ? BRACE_HINT : 'A key must be a text',
      );
    const name = key.kind !== 'scalar' ? '' : key.isPlain && key.text === '<<' ? MERGE_KEY : key.text;
    return { key: name, offset, value: this.nodeOf(value, offset) };
  }

  /** Finds a text that a comma has divided, as in `[allow all qos=0,1 a]` or `{ connectionsMax: 10,000 }`. */
  private checkComma(node: ParsedNode | null, pattern: RegExp): void {
    if (!this.library.isScalar(node) || node.type !== 'PLAIN') return;
    const [start, end] = node.range;
    if (pattern.test(this.text.slice(start, end + 2))) this.addFault(start, COMMA_HINT);
  }
}

function scalarOf({ value: typed, source = '', anchor, tag, type }: Scalar, offset: number): YamlScalar {
  const text = typeof typed === 'string' ? typed : source;
  const isTyped =
    typed === null || typeof typed === 'boolean' || (typeof typed === 'number' && String(typed) === text);
  return {
    kind: 'scalar',
    offset,
    anchor,
    text,
    value: isTyped ? typed : text,
    tag,
    isPlain: type === 'PLAIN',
  };
}
