import { MessageChannel } from 'node:worker_threads';
import type { Random } from '../../../common/base/env.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import type { Closable } from '../../../common/base/scope.js';
import { type Receipt, Recorder } from '../../../integrations/archive/recorder.js';
import type { RecorderPort, Recording } from './thread-messages.js';

/** A message can be found about this long after its arrival. */
const TICK_MS = 500;

/** Connects a thread's recorder to the present archive thread. */
export class RecorderLink {
  readonly recorder: Recorder;
  private readonly handOver: (farEnd: RecorderPort) => void;
  private connection: (RecorderPort & { readonly timer: Closable }) | undefined;

  constructor(dateMs: () => number, random: Random, handOver: (farEnd: RecorderPort) => void) {
    this.recorder = new Recorder(dateMs, random);
    this.handOver = handOver;
  }

  apply({ run, filters, unconfirmedBytesMax }: Recording): void {
    const { recorder } = this;
    recorder.filters = filters;
    if (run === this.connection?.run) return;
    this.disconnect();
    if (run === undefined) return;
    const { port1: port, port2: farEnd } = new MessageChannel();
    port.on('message', (receipt: Receipt) => port === this.connection?.port && recorder.confirm(receipt));
    recorder.connect(
      batch => port.postMessage(batch, batch.buffer ? [batch.buffer] : []),
      unconfirmedBytesMax,
    );
    this.connection = { run, port, timer: everyTick(TICK_MS, () => recorder.tick()) };
    this.handOver({ run, port: farEnd });
  }

  close(): void {
    this.recorder.close();
    this.disconnect();
  }

  private disconnect(): void {
    this.recorder.disconnect();
    this.connection?.timer.close();
    this.connection?.port.close();
    this.connection = undefined;
  }
}
