import type { ResponseBody } from '../../../admin/api/io/client.js';
import { ByteWriter } from '../../../common/base/bytes.js';
import { YoungBuffers } from '../../node/process/garbage.js';

const youngBuffers = new YoungBuffers(true);

/** Frees the buffers of sent and received bytes soon. V8 would start a full collection for every few megabytes of them. */
export function countTransferred(bytes: number): void {
  youngBuffers.frameBytes += bytes;
  youngBuffers.collectIfDue();
}

/** Receives one large response after the other into the same memory. */
export class ResponseBuffer implements ResponseBody {
  private readonly writer = new ByteWriter();

  add(chunk: Buffer): void {
    this.writer.raw(chunk);
    countTransferred(chunk.length);
  }

  /** The bytes are valid until the next response begins. */
  take(): Buffer {
    const bytes = this.writer.view();
    this.writer.length = 0;
    return bytes;
  }
}
