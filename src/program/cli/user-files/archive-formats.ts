/** Encodes the pages of an export. A million messages pass through here, so they stay bytes for as long as possible. */
import type { ExportFormat, TextFormat } from '../../../integrations/archive/export.js';
import { RecordView } from '../../../integrations/archive/record.js';
import { startsIn } from '../../../integrations/archive/slices.js';
import { LineBuffer } from './archive-lines.js';

/** The bytes may be overwritten once the promise has resolved. */
export type Write = (content: Buffer) => Promise<unknown>;

export interface PageWriter {
  /** Takes the entries of a slice (archive/slices.ts). */
  add(entries: Buffer): Promise<void>;
  end(): Promise<void>;
}

/** Small pages share a row group, because the description of each group stays in memory until the end. */
const GROUP_BYTES = 1024 * 1024;

/** The writer writes nothing before its first page, so an export that is refused leaves no header. */
export async function pageWriterOf(format: ExportFormat, tenant: string, write: Write): Promise<PageWriter> {
  return format === 'parquet' ? parquetWriterOf(tenant, write) : textWriterOf(format, tenant, write);
}

function textWriterOf(format: TextFormat, tenant: string, write: Write): PageWriter {
  const lines = new LineBuffer(format, tenant);
  return {
    async add(entries) {
      const view = new RecordView(entries);
      for (const start of startsIn(view)) {
        lines.add(view.read(start));
        if (lines.isFull) await write(lines.take());
      }
      await write(lines.take());
    },
    end: async () => undefined,
  };
}

async function parquetWriterOf(tenant: string, write: Write): Promise<PageWriter> {
  const { ParquetEncoder } = await import('../../../integrations/archive/io/parquet-encoder.js');
  const encoder = new ParquetEncoder(tenant, { isSortedByTopic: false });
  const pages: Buffer[] = [];
  let bytes = 0;
  const flush = async (): Promise<void> => {
    const view = new RecordView(Buffer.concat(pages.splice(0)));
    if (bytes > 0) await write(await encoder.rowGroup(view, startsIn(view)));
    bytes = 0;
  };
  return {
    async add(entries) {
      if (entries.length > 0) pages.push(entries);
      bytes += entries.length;
      if (bytes >= GROUP_BYTES) await flush();
    },
    async end() {
      await flush();
      await write(await encoder.end());
    },
  };
}
