import type { HostId, HostRecord } from '../message.js';
import { STARTED_MS_MAX } from './host-record.js';

type Identity = Pick<HostRecord, 'id' | 'name' | 'address' | 'version'>;

/** This host's own record. No other host writes it. */
export class OwnRecord {
  private current: HostRecord;

  constructor({ id, name, address, version }: Identity, startedMs: number) {
    this.current = { id, incarnation: 0, name, address, version, startedMs, agents: [] };
  }

  get record(): HostRecord {
    return this.current;
  }

  get id(): HostId {
    return this.current.id;
  }

  get incarnation(): number {
    return this.current.incarnation;
  }

  /** Raises the incarnation above both its current value and `claimed`, which refutes a rumour about this host. */
  renew(claimed: number): HostRecord {
    const incarnation = Math.max(this.current.incarnation, claimed) + 1;
    this.current = { ...this.current, incarnation };
    return this.current;
  }

  setAgents(agents: readonly string[]): HostRecord {
    this.current = { ...this.current, agents: [...agents].sort() };
    return this.renew(0);
  }

  /**
   * Moves the start time past that of another identity at this address. Only a clock that was set back makes this
   * necessary.
   */
  outlive(startedMs: number): void {
    this.current = { ...this.current, startedMs: Math.min(STARTED_MS_MAX, startedMs + 1) };
  }
}
