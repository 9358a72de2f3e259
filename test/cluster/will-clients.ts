import { connect, sleep } from '../e2e/client/client.js';
import type { Target } from '../e2e/client/wire.js';
import { eventually, Member } from '../e2e/crash-load.js';

const TOPIC = 'crash/wills';
const AT_ONCE = 4;
const LIFE_MS = 100;
/** Wills wait for a minute where a store has sent their clients away. */
const DUE_MS = 90_000;

/** Persistent clients that connect with a will and die, one after the other: `mourner` has to get each will once. */
export class Mortals {
  private readonly got = new Map<string, Set<number>>();
  /** To be kept connected by whoever has made this. */
  readonly mourner = new Member('mourner', TOPIC, this.got);
  readonly dead: number[] = [];
  private born = 0;
  private runs: Promise<void>[] = [];
  private isOver = false;

  begin(where: () => Target): void {
    this.runs = Array.from({ length: AT_ONCE }, async () => {
      while (!this.isOver) await this.live(this.born++, where());
    });
  }

  private async live(number: number, target: Target): Promise<void> {
    const properties = { willDelayInterval: number % 2 };
    const will = { topic: TOPIC, payload: `will ${number}`, qos: 2, retain: number % 3 === 0, properties };
    const clientId = `${'aoz'[number % 3]}-mortal${number}`;
    const client = await connect(target, { version: 5, clientId, expiry: 5, will }).catch(() => undefined);
    await sleep(LIFE_MS);
    client?.drop();
    if (client !== undefined) this.dead.push(number);
  }

  /** The wills that have not come, in words. */
  async settle(): Promise<string[]> {
    this.isOver = true;
    await Promise.all(this.runs);
    const lacking = () => this.dead.filter(number => !this.got.get('will')?.has(number));
    await eventually(() => lacking().length === 0, DUE_MS);
    return lacking().map(number => `will ${number} has not come`);
  }
}
