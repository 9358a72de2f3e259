/** Records with recorder.c what processes do to a folder, and reads the events. */
import { execFileSync } from 'node:child_process';
import { appendFileSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ByteReader, ByteWriter, bufferOf, NO_BYTES } from '../../../../src/common/base/bytes.js';

/** The last kind comes from the test, and the others from recorder.c. */
const KINDS = [
  'start',
  'create',
  'mkdir',
  'link',
  'rename',
  'unlink',
  'truncate',
  'write',
  'synced write',
  'flush',
  'puback',
  'promise',
] as const;

export interface DiskEvent {
  readonly kind: (typeof KINDS)[number];
  /** The position of a write, or the size after a truncation. */
  readonly at: number;
  /** The path from the recorded folder, which is itself the empty string. */
  readonly file: string;
  /** The data of a write, or the earlier path of a link or a rename. */
  readonly bytes: Buffer;
}

export class Recording {
  private readonly home = realpathSync(mkdtempSync(join(tmpdir(), 'shoal-power-')));
  /** The recorded folder, which begins empty. */
  readonly root = join(this.home, 'disk');
  /** A path for the folder that a power cut leaves. */
  readonly afterCut = join(this.home, 'cut');
  /** A process with these variables is recorded. */
  readonly env = {
    LD_PRELOAD: join(this.home, 'recorder.so'),
    RECORDER_ROOT: this.root,
    RECORDER_TRACE: join(this.home, 'trace'),
    RECORDER_EVENTS: '-1',
    // The operations of io_uring would pass the recorder by.
    UV_USE_IO_URING: '0',
  };

  constructor() {
    mkdirSync(this.root);
    const source = new URL('recorder.c', import.meta.url).pathname;
    execFileSync('cc', ['-shared', '-fPIC', '-o', this.env.LD_PRELOAD, source]);
  }

  /** Notes that the product has reported success, so no later power cut may undo the present content of these files. */
  promise(...files: string[]): void {
    for (const file of files) {
      const event = new ByteWriter().u32(KINDS.indexOf('promise')).u32(0);
      appendFileSync(this.env.RECORDER_TRACE, event.blob(Buffer.from(file)).blob(NO_BYTES).view());
    }
  }

  events(): DiskEvent[] {
    const events: DiskEvent[] = [];
    for (const reader = new ByteReader(readFileSync(this.env.RECORDER_TRACE)); reader.remaining > 0;)
      events.push({
        kind: KINDS[reader.u32()]!,
        at: reader.u32(),
        file: bufferOf(reader.blob()).toString(),
        bytes: bufferOf(reader.blob()),
      });
    return events;
  }

  close(): void {
    rmSync(this.home, { recursive: true });
  }
}
