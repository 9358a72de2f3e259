/** Exports the messages of a search into a file, page by page. */
import type { VNode } from 'preact';
import { useEffect, useState } from 'preact/hooks';
import { localText, utcText } from '../../../common/base/io/date-text.js';
import {
  EXPORT_FORMATS,
  type ExportFormat,
  formatterOf,
  textEncoderOf,
} from '../../../integrations/archive/export.js';
import { followPages, type SearchOutcome, shareRead } from '../../../integrations/archive/pages.js';
import { isLoss } from '../../../integrations/archive/words.js';
import { type FixedSearch, readerOf } from '../archive-search.js';
import { messageOf } from '../requests.js';
import { plural, size, visible } from '../values/format.js';
import { Gaps } from '../widgets/archive.js';
import { saveFile } from '../widgets/download.js';
import { Notice, SmallButton } from '../widgets/layout.js';

/** The browser holds the whole file until it is saved. */
const EXPORT_BYTES_MAX = 500_000_000;

type ExportState =
  | { readonly kind: 'running'; readonly messages: number; readonly share: number }
  | { readonly kind: 'saved'; readonly outcome: SearchOutcome }
  | { readonly kind: 'failed'; readonly error: string };

async function exportFile(
  search: FixedSearch,
  format: ExportFormat,
  signal: AbortSignal,
  onProgress: (state: ExportState) => void,
): Promise<SearchOutcome> {
  const { tenant, filter, clientId, order = 'newest', range } = search;
  const encoder =
    format === 'parquet'
      ? (await import('../../../integrations/archive/io/parquet-rows.js')).parquetEncoderOf(tenant)
      : textEncoderOf(formatterOf(format, tenant, utcText));
  const parts: Blob[] = [];
  let bytes = 0;
  const read = readerOf({ tenant, filter, clientId, order, ...range }, signal);
  const outcome = await followPages(read, {}, async (items, soFar) => {
    signal.throwIfAborted();
    parts.push(new Blob([await encoder.add(items)]));
    bytes += parts.at(-1)!.size;
    if (bytes > EXPORT_BYTES_MAX)
      throw new Error(
        `it is larger than ${size(EXPORT_BYTES_MAX)}. Narrow the search, or use the command "shoalmq archive export"`,
      );
    onProgress({ kind: 'running', messages: soFar.messages, share: shareRead(soFar, range, order) });
  });
  saveFile(`messages-${localText(range.toMs).replace(/[ :]/g, '-')}.${format}`, [
    ...parts,
    await encoder.end(),
  ]);
  return outcome;
}

/** An export ends when this component leaves the page. */
export function Export({ search }: { readonly search: FixedSearch }): VNode {
  const [order, setOrder] = useState<{ readonly format: ExportFormat } | undefined>(undefined);
  const [state, setState] = useState<ExportState | undefined>(undefined);
  useEffect(() => {
    setState(order && { kind: 'running', messages: 0, share: 0 });
    if (order === undefined) return;
    const ended = new AbortController();
    const show = (next: ExportState) => void (ended.signal.aborted || setState(next));
    exportFile(search, order.format, ended.signal, show).then(
      outcome => show({ kind: 'saved', outcome }),
      error => show({ kind: 'failed', error: messageOf(error) }),
    );
    return () => ended.abort();
  }, [order]);
  if (state?.kind === 'running')
    return (
      <div class="row">
        <progress value={state.share} aria-label="Progress of the export" />
        <span class="muted">{plural(state.messages, 'message')} so far</span>
        <SmallButton onClick={() => setOrder(undefined)}>Cancel the export</SmallButton>
      </div>
    );
  return (
    <>
      <div class="row">
        {EXPORT_FORMATS.map(format => (
          <SmallButton key={format} onClick={() => setOrder({ format })}>
            Export {format === 'parquet' ? 'Parquet' : format.toUpperCase()}
          </SmallButton>
        ))}
        <span class="muted" role="status">
          {state?.kind === 'saved' && `The file has ${plural(state.outcome.messages, 'message')}.`}
        </span>
      </div>
      {state?.kind === 'saved' && (
        <Gaps gaps={state.outcome.gaps.filter(isLoss)} title="The file may lack messages" />
      )}
      {state?.kind === 'failed' && <Notice tone="bad">The export has failed. {visible(state.error)}</Notice>}
    </>
  );
}
