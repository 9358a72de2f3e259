/**
 * Reads the YAML of the configuration file and of a setup. It resolves aliases and merge keys, and finds the values that YAML
 * would lose without a word. No fault quotes a value, because that may be a secret.
 */
import { UNREADABLE, UNREADABLE_ERROR } from '../../common/base/written-text.js';
import { isSecretAt, type Path } from './secret-texts.js';
import {
  MERGE_KEY,
  SIGN_HINT,
  type WrittenNode,
  type YamlFault,
  type YamlList,
  type YamlMapping,
  type YamlPair,
  type YamlScalar,
  YamlSyntax,
} from './yaml-syntax.js';

export type YamlNode = YamlScalar | YamlList<YamlNode> | YamlMapping<YamlNode>;

/** Aliases let a small file stand for a huge one. */
const VALUES_MAX = 2_000_000;
const DEPTH_MAX = 32;
const BARE_HASH = "A # without quotes begins a comment. For the topic filter, write '#'";

interface Anchor {
  readonly node: YamlNode;
  readonly valueCount: number;
  /** The levels below the node. */
  readonly depth: number;
}

export class YamlFile {
  /** It is undefined if the file has no content, or cannot be parsed. Top-level keys that begin with `x-` are left out. */
  readonly root: YamlNode | undefined;
  readonly faults: YamlFault[] = [];
  /** False if the text is no YAML at all. It then has one fault. */
  readonly isParsed: boolean;
  private readonly text: string;
  private readonly syntax: YamlSyntax;
  private readonly anchors = new Map<string, Anchor>();
  private readonly usedAnchors = new Set<string>();
  private valueCount = 0;
  private deepest = 0;

  constructor(written: string) {
    this.text = withPlainBlanks(written);
    this.syntax = new YamlSyntax(this.text);
    // The parser would report UTF-16 without a byte-order mark as some fault of the syntax.
    const isUtf16 = written.slice(0, 2).includes(UNREADABLE) && written.includes(`:${UNREADABLE}`);
    const fault = isUtf16 ? { offset: 0, text: `The text ${UNREADABLE_ERROR}` } : this.syntax.fault;
    this.isParsed = fault === undefined;
    if (fault !== undefined) this.faults.push(fault);
    else if (this.syntax.root !== undefined) {
      const root = this.resolved(this.syntax.root, 0);
      if (this.valueCount > VALUES_MAX || this.deepest > DEPTH_MAX)
        this.faults.push({ offset: 0, text: 'The file has too many values, or they are nested too deeply' });
      else if (root.kind !== 'mapping') this.root = isEmpty(root) ? undefined : root;
      else this.root = { ...root, pairs: root.pairs.filter(({ key }) => !key.startsWith('x-')) };
    }
  }

  lineAt(offset: number): number {
    return this.syntax.lineAt(offset);
  }

  /** Returns a warning if YAML may have taken a part of a secret without quotes for an anchor or a comment. */
  cutSecret({ isPlain, anchor, offset, text }: YamlScalar, path: Path): string | undefined {
    if (!isPlain || !isSecretAt(path)) return undefined;
    if (anchor !== undefined && !this.usedAnchors.has(anchor))
      return 'begins with &, so its first word is an anchor; if that belongs to the secret, put quotes around both';
    return /^[ \t]*#\S/.test(this.restOfLine(offset + text.length))
      ? 'is followed by #, which begins a comment; if that belongs to the secret, put quotes around both'
      : undefined;
  }

  /** Returns a node itself if nothing inside it changes, so that a large file is in memory only once. */
  private resolved(written: WrittenNode, depth: number): YamlNode {
    if (written.kind === 'alias') return this.target(written.name, written.offset, depth);
    const { valueCount, deepest } = this;
    this.valueCount++;
    this.deepest = depth;
    const node =
      written.kind === 'scalar'
        ? written
        : written.kind === 'list'
          ? this.resolvedList(written, depth + 1)
          : this.resolvedMapping(written, depth + 1);
    if (written.anchor !== undefined)
      this.anchors.set(written.anchor, {
        node,
        valueCount: this.valueCount - valueCount,
        depth: this.deepest - depth,
      });
    this.deepest = Math.max(this.deepest, deepest);
    return node;
  }

  private target(name: string, offset: number, depth: number): YamlNode {
    const anchor = this.anchors.get(name);
    if (anchor === undefined) {
      this.faults.push({ offset, text: `An alias has no anchor. ${SIGN_HINT}` });
      return { kind: 'scalar', offset, anchor, text: '*', value: null, tag: undefined, isPlain: false };
    }
    this.usedAnchors.add(name);
    this.valueCount += anchor.valueCount;
    this.deepest = Math.max(this.deepest, depth + anchor.depth);
    return anchor.node;
  }

  private resolvedList(list: YamlList<WrittenNode>, depth: number): YamlNode {
    const items = list.items.map(item => {
      if (isBlank(item))
        this.faults.push({
          offset: item.offset,
          text: this.isAtHash(item) ? BARE_HASH : 'An entry of the list is empty',
        });
      return this.resolved(item, depth);
    });
    return items.every((item, at) => item === list.items[at]) ? (list as YamlNode) : { ...list, items };
  }

  private resolvedMapping(mapping: YamlMapping<WrittenNode>, depth: number): YamlNode {
    const pairs = new Map<string, YamlPair<YamlNode>>();
    for (const pair of mapping.pairs) {
      const { key, offset } = pair;
      if (pairs.has(key)) this.faults.push({ offset, text: 'The key appears twice. Keep only one' });
      if (isBlank(pair.value) && /(filter|topic)s?$/i.test(key) && this.isAtHash(pair.value))
        this.faults.push({ offset, text: BARE_HASH });
      const value = this.resolved(pair.value, depth);
      pairs.set(key, value === pair.value ? (pair as YamlPair<YamlNode>) : { key, offset, value });
    }
    const merge = pairs.get(MERGE_KEY);
    if (merge === undefined && mapping.pairs.every(pair => pair === pairs.get(pair.key)))
      return mapping as YamlNode;
    pairs.delete(MERGE_KEY);
    if (merge !== undefined && this.valueCount <= VALUES_MAX)
      for (const source of merge.value.kind === 'list' ? merge.value.items : [merge.value]) {
        if (source.kind === 'mapping') for (const pair of source.pairs) pairs.getOrInsert(pair.key, pair);
        else
          this.faults.push({
            offset: merge.offset,
            text: 'The merge key << needs a mapping, as in <<: *name',
          });
      }
    return { ...mapping, pairs: [...pairs.values()] };
  }

  private isAtHash({ offset }: WrittenNode): boolean {
    return this.restOfLine(offset).trim() === '#';
  }

  private restOfLine(offset: number): string {
    return /^.*/.exec(this.text.slice(offset, offset + 100))![0];
  }
}

export function isEmpty(node: YamlNode): boolean {
  return node.kind === 'scalar' && node.value === null;
}

/** Says whether nothing is written, not even `null`. */
function isBlank(node: WrittenNode): boolean {
  return node.kind === 'scalar' && node.value === null && node.text === '';
}

/**
 * Replaces no-break spaces in indentation and after keys. Text copied from a web page has them, and YAML would read the
 * key and its value as one word.
 */
function withPlainBlanks(text: string): string {
  if (!text.includes('\u00a0')) return text;
  return text.replace(/^[ \u00a0]*(?:-[ \u00a0]+)?(?:[\w.]+:\u00a0+)?/gm, start =>
    start.replaceAll('\u00a0', ' '),
  );
}
