/** Encodes the pages of an export. A million messages pass through here, so they stay bytes for as long as possible. */
import { isUtf8 } from 'node:buffer';
import { type ExportRow, formatterOf, TEXT_FORMATS, type TextFormat } from '../../archive/export.js';
import { utcText } from '../../archive/io/dates.js';
import { RecordView } from '../../archive/record.js';
import { startsIn } from '../../archive/slices.js';

export const EXPORT_FORMATS = [...TEXT_FORMATS, 'parquet'] as const;
export type ExportFormat = (typeof EXPORT_FORMATS)[number];

export type Write = (content: string | Buffer) => Promise<unknown>;

export interface PageWriter {
  /** Takes the entries of a slice (archive/slices.ts). */
  add(entries: Buffer): Promise<void>;
  end(): Promise<void>;
}

/** Lines are written in pieces of this length, which stay in V8's young generation. */
const PIECE_LENGTH = 100_000;
/** Small pages share a row group, because the description of each group stays in memory until the end. */
const GROUP_BYTES = 1024 * 1024;
const NOT_ASCII = /[\x80-\xff]/;

/** The writer writes nothing before its first page, so an export that is refused leaves no header. */
export async function pageWriterOf(format: ExportFormat, tenant: string, write: Write): Promise<PageWriter> {
  return format === 'parquet' ? parquetWriterOf(tenant, write) : textWriterOf(format, tenant, write);
}

function textWriterOf(format: TextFormat, tenant: string, write: Write): PageWriter {
  const { header, lineOf } = formatterOf(format, tenant, utcText);
  let text = header;
  const flush = async (): Promise<void> => {
    await write(text);
    text = '';
  };
  return {
    async add(entries) {
      const row = new RecordRow(entries);
      for (const start of startsIn(row.view)) {
        row.view.read(start);
        text += lineOf(row);
        if (text.length >= PIECE_LENGTH) await flush();
      }
      await flush();
    },
    end: async () => undefined,
  };
}

async function parquetWriterOf(tenant: string, write: Write): Promise<PageWriter> {
  const { ParquetEncoder } = await import('../../archive/io/parquet-encoder.js');
  const encoder = new ParquetEncoder(tenant);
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

/** Shows the record at which its view stands. */
class RecordRow implements ExportRow {
  readonly view: RecordView;
  /** Cutting a text out of this costs far less than decoding it. */
  private readonly latin1: string;

  constructor(entries: Buffer) {
    this.view = new RecordView(entries);
    this.latin1 = entries.toString('latin1');
  }

  get id(): string {
    return this.view.idAt(this.view.start);
  }

  get topic(): string {
    return this.textOf(this.view.topicStart, this.view.clientStart);
  }

  get clientid(): string | null {
    return this.textOf(this.view.clientStart, this.view.userStart) || null;
  }

  get username(): string | null {
    return this.textOf(this.view.userStart, this.view.propertiesStart) || null;
  }

  get timestamp(): number {
    return this.view.timestamp;
  }

  get qos(): number {
    return this.view.qos;
  }

  get retain(): boolean {
    return this.view.retain;
  }

  get propertiesJson(): string {
    return this.view.propertiesJson;
  }

  get payloadText(): string | undefined {
    const { view } = this;
    const text = this.latin1.slice(view.payloadStart, view.end);
    if (!NOT_ASCII.test(text)) return text;
    return isUtf8(view.payload) ? view.payload.toString() : undefined;
  }

  get payloadBase64(): string {
    return this.view.payload.toString('base64');
  }

  private textOf(start: number, end: number): string {
    const text = this.latin1.slice(start, end);
    return NOT_ASCII.test(text) ? this.view.bytes.toString('utf8', start, end) : text;
  }
}
