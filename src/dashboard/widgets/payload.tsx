import type { VNode } from 'preact';
import { size, visible } from '../format.js';
import { Badge } from './layout.js';

/** A payload, or its beginning. */
export interface PayloadBytes {
  readonly bytes: Uint8Array;
  readonly length: number;
}

const PREVIEW_BYTES = 160;
const PREVIEW_HEX_BYTES = 12;
const SHOWN_BYTES_MAX = 64 * 1024;
const HEX_LINE_BYTES = 16;

export function payloadOf(message: {
  readonly payloadBase64?: string | undefined;
  readonly payloadBytes?: number | undefined;
}): PayloadBytes {
  const bytes = Uint8Array.from(atob(message.payloadBase64 ?? ''), character => character.charCodeAt(0));
  return { bytes, length: message.payloadBytes ?? bytes.length };
}

/** Returns the bytes as text, or undefined if they are binary. If they are cut, their last character may be partial. */
function textOf(bytes: Uint8Array, isCut: boolean): string | undefined {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes, { stream: isCut });
    return /[^\P{Cc}\t\n\r]/u.test(text) ? undefined : text;
  } catch {
    return undefined;
  }
}

function hex(bytes: Uint8Array): string {
  return Array.from(bytes, byte => byte.toString(16).padStart(2, '0')).join(' ');
}

/** Renders the beginning of a payload on one line. */
export function PayloadPreview({ payload }: { readonly payload: PayloadBytes }): VNode {
  if (payload.length === 0) return <span class="muted">empty</span>;
  const bytes = payload.bytes.subarray(0, PREVIEW_BYTES);
  const isCut = bytes.length < payload.length;
  const text = textOf(bytes, isCut);
  if (text !== undefined) return <bdi class="preview">{`${visible(text, true)}${isCut ? '…' : ''}`}</bdi>;
  return (
    <span class="preview">
      <Badge tone="plain">binary</Badge> {hex(bytes.subarray(0, PREVIEW_HEX_BYTES))}
      {payload.length > PREVIEW_HEX_BYTES && ' …'}
    </span>
  );
}

/** Renders a payload as text, or as a hexadecimal dump. */
export function Payload({ payload }: { readonly payload: PayloadBytes }): VNode {
  const bytes = payload.bytes.subarray(0, SHOWN_BYTES_MAX);
  const isCut = bytes.length < payload.length;
  const text = textOf(bytes, isCut);
  const dump = () =>
    Array.from({ length: Math.ceil(bytes.length / HEX_LINE_BYTES) }, (_, line) =>
      hex(bytes.subarray(line * HEX_LINE_BYTES, (line + 1) * HEX_LINE_BYTES)),
    ).join('\n');
  return (
    <figure class="payload">
      <pre>{text === undefined ? dump() : visible(text, true)}</pre>
      <figcaption class="muted">
        {text === undefined ? 'Binary' : 'Text'}, {size(payload.length)}
        {isCut && `, of which the first ${size(bytes.length)} are shown`}
      </figcaption>
    </figure>
  );
}
