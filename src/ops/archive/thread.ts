import { MessageChannel, type MessagePort } from 'node:worker_threads';
import { type Receipt, Recorder } from '../../archive/recorder.js';
import { everyTick } from '../../base/io/every-tick.js';
import type { Closable } from '../../base/scope.js';
import type { ThreadContext, ThreadFeature } from '../../control/worker.js';
import { RECORDER_PORT, RECORDING, type Recording } from './thread-messages.js';

/** A message can be found about this long after its arrival. */
const TICK_MS = 500;

export const archiveInThread: ThreadFeature = context => {
  let link: RecorderLink | undefined;
  context.main.on(RECORDING, recording => (link ??= new RecorderLink(context)).apply(recording));
  return { afterLastMessage: () => link?.close() };
};

/** Connects a thread's recorder to the dispatcher, and to the present archive thread. */
class RecorderLink {
  private readonly context: ThreadContext;
  private readonly recorder: Recorder;
  private connection:
    | { readonly run: number; readonly port: MessagePort; readonly timer: Closable }
    | undefined;

  constructor(context: ThreadContext) {
    this.context = context;
    this.recorder = new Recorder(() => context.shard.turns.dateMs(), context.env.random);
  }

  apply({ run, filters, unconfirmedBytesMax }: Recording): void {
    const { recorder, context } = this;
    recorder.filters = filters;
    const { dispatcher, hooks } = context.shard;
    dispatcher.recorder = hooks.events!.recorder = filters.size === 0 ? null : recorder;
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
    context.main.report(RECORDER_PORT, { run, port: farEnd }, [farEnd]);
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
