/** A process that serves and calls `echo`, as a test drives it. */
import { readFileSync } from 'node:fs';
import { DrivenProcess } from './driven-process.js';
import type { Commands, EchoSettings, MemberEvent } from './echo-service.js';

export class EchoProcess extends DrivenProcess<EchoSettings, Commands> {
  /** The membership events that the process has reported since its last start. */
  events: MemberEvent[] = [];

  constructor(settings: EchoSettings, prefix: readonly string[] = []) {
    super('test/support/long/echo/echo-node.js', settings, prefix);
  }

  /** The id of the process's server. It changes with each start. */
  get serverId(): string {
    return `${this.name}-${this.starts}`;
  }

  override start(): Promise<void> {
    this.events = [];
    return super.start();
  }

  protected override onEvent(event: unknown): void {
    this.events.push(event as MemberEvent);
  }

  /** Returns the requests of `once` that this process has executed, over all its starts. */
  executed(): string[] {
    return readFileSync(this.settings.journal, 'utf8').split('\n').filter(Boolean);
  }
}
