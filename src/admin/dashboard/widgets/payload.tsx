import type { VNode } from 'preact';
import { useState } from 'preact/hooks';
import { cut, hexOf, isCut, type PayloadBytes, shownTextOf, textOf } from '../values/bytes.js';
import { size, visible } from '../values/format.js';
import { type JsonLine, jsonLines } from '../values/json.js';
import { CopyButton } from './copy.js';
import { DownloadButton } from './download.js';
import { Badge } from './layout.js';

const PREVIEW_BYTES = 160;
const PREVIEW_HEX_BYTES = 12;
const SHOWN_BYTES_MAX = 64 * 1024;
const JSON_LINES_MAX = 2_000;
const HEX_LINE_BYTES = 8;

export function WillMark(): VNode {
  return <Badge tone="warn">last will</Badge>;
}

/** Renders the beginning of a payload on one line. */
export function PayloadPreview({ payload }: { readonly payload: PayloadBytes }): VNode {
  if (payload.length === 0) return <span class="muted">empty</span>;
  const shown = cut(payload, PREVIEW_BYTES);
  const text = shownTextOf(shown);
  if (text !== undefined)
    return <bdi class="preview">{`${visible(text, true)}${isCut(shown) ? '…' : ''}`}</bdi>;
  return (
    <span class="preview">
      <Badge tone="plain">binary</Badge> {hexOf(shown.bytes.subarray(0, PREVIEW_HEX_BYTES))}
      {payload.length > PREVIEW_HEX_BYTES && ' …'}
    </span>
  );
}

function linesOf(payload: PayloadBytes): JsonLine[] | undefined {
  const shown = cut(payload, SHOWN_BYTES_MAX);
  const lines = jsonLines(textOf(shown) ?? '', isCut(shown));
  return lines?.[0]?.kind === 'bracket' ? lines : undefined;
}

interface PayloadProps {
  readonly topic: string;
  readonly payload: PayloadBytes;
  /** Reads all of a payload that is cut. */
  readonly readWhole?: (() => Promise<Uint8Array>) | undefined;
  /** The payload of the message before. The values of JSON that differ from it are marked. */
  readonly previous?: PayloadBytes | undefined;
}

/** Renders a payload as formatted JSON, as text or as bytes. The first form that fits is the default. */
export function Payload({ topic, payload, readWhole, previous }: PayloadProps): VNode {
  const [chosen, choose] = useState('');
  const shown = cut(payload, SHOWN_BYTES_MAX);
  const text = shownTextOf(shown);
  const lines = linesOf(payload);
  const forms = [lines && 'JSON', text !== undefined && 'Text', 'Hex'].filter(one => typeof one === 'string');
  const form = forms.includes(chosen) ? chosen : forms[0];
  const copied = () => (form === 'Hex' ? undefined : shownTextOf(payload)) ?? hexOf(payload.bytes);
  const read = isCut(payload) ? readWhole : async () => payload.bytes;
  return (
    <figure class="payload">
      <figcaption class="row">
        <span class="tabs">
          {forms.map(one => (
            <button key={one} type="button" aria-pressed={one === form} onClick={() => choose(one)}>
              {one}
            </button>
          ))}
        </span>
        <span class="muted grow">
          {size(payload.length)}
          {isCut(shown) && `, of which the first ${size(shown.bytes.length)} are shown`}
        </span>
        <CopyButton label={isCut(payload) ? 'Copy the beginning' : 'Copy payload'} text={copied} />
        {read && <DownloadButton topic={topic} read={read} />}
      </figcaption>
      <pre>
        {form === 'JSON' && <Json lines={lines!} previous={previous && linesOf(previous)} />}
        {form === 'Text' && visible(text!, true)}
        {form === 'Hex' && dumpOf(shown.bytes)}
      </pre>
    </figure>
  );
}

function Json(props: {
  readonly lines: readonly JsonLine[];
  readonly previous: readonly JsonLine[] | undefined;
}): VNode {
  const { lines, previous } = props;
  const before = new Map(previous?.map(({ path, text }) => [path, text]));
  const rendered = lines.slice(0, JSON_LINES_MAX).map(({ depth, key, text, kind, path, hasComma }, at) => {
    const Value = previous && kind !== 'bracket' && before.get(path) !== text ? 'mark' : 'span';
    const isEmpty = /^(\[\]|\{\})$/.test(text + lines[at + 1]?.text);
    const closesEmpty = /^(\[\]|\{\})$/.test(lines[at - 1]?.text + text);
    return (
      <span key={at}>
        {!closesEmpty && '  '.repeat(depth)}
        {key !== undefined && <bdi>{visible(key)}</bdi>}
        {key !== undefined && ': '}
        <Value class={`json-${kind}`}>{visible(text)}</Value>
        {hasComma && ','}
        {!isEmpty && '\n'}
      </span>
    );
  });
  return (
    <>
      {rendered}
      {lines.length > JSON_LINES_MAX && '… Choose Text to see the rest.'}
    </>
  );
}

function dumpOf(bytes: Uint8Array): string {
  return Array.from({ length: Math.ceil(bytes.length / HEX_LINE_BYTES) }, (_, line) => {
    const part = bytes.subarray(line * HEX_LINE_BYTES, (line + 1) * HEX_LINE_BYTES);
    const offset = (line * HEX_LINE_BYTES).toString(16).padStart(4, '0');
    const characters = String.fromCharCode(...part).replace(/[^ -~]/g, '.');
    return `${offset}  ${hexOf(part).padEnd(3 * HEX_LINE_BYTES)} ${characters}`;
  }).join('\n');
}
