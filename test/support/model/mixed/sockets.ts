/** Plays mixed loads (mixed.ts) against real nodes. */
import net from 'node:net';
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';
import { parser } from 'mqtt-packet';
import type { Broker, Settings } from '../../e2e/broker.js';
import { DEADLINE_MS } from '../../e2e/deadline.js';
import { randomFor } from '../../seed.js';
import type { Socket, SocketHandler } from './client.js';
import { DROP_REASONS, drawLimits, MixedLoad, type Wait } from './mixed.js';

const ROUNDS = 8;
const POLL_MS = 20;
const NOTES_SHOWN = 60;
const DROPPED = new RegExp(`reason="(${DROP_REASONS.join('|').toLowerCase()})"`);

export interface MixedSetup {
  readonly name: string;
  readonly set: Settings;
  readonly env: Readonly<Record<string, string>>;
  readonly mayOverflow: boolean;
}

/** Draws the tiny sizes and the limits with which nodes have to start. */
export function drawSetup(name: string): MixedSetup {
  const random = randomFor(`mixed ${name}`);
  const { limits, mayOverflow } = drawLimits(random);
  const keys = Object.entries(limits).map(([key, value]) => [`limits.${key}`, value]);
  const set = { ...Object.fromEntries(keys), 'auth.plugin': 'test/support/model/mixed/plugin.js' };
  return { name, set, env: { SHOALMQ_TINY: String(random.u32()) }, mayOverflow };
}

export async function expectMixedLoads(
  nodes: readonly Broker[],
  setup: MixedSetup,
  count: number,
): Promise<void> {
  for (let at = 0; at < count; at++) await expectLoad(nodes, setup, `load${at}`);
}

async function expectLoad(nodes: readonly Broker[], setup: MixedSetup, label: string): Promise<void> {
  const random = randomFor(`mixed ${setup.name} ${label}`);
  const notes: string[] = [];
  const load: MixedLoad = new MixedLoad({
    random: random.fork('load'),
    label,
    rounds: ROUNDS,
    isPrompt: false,
    mayOverflow: setup.mayOverflow,
    open: client => connect(random.pick(nodes).ports.tcp!, client, () => load.flush()),
    note: (who, words) => notes.push(`${who} ${words}`),
  });
  const dropped = async () => {
    const counts = await Promise.all(
      nodes.flatMap(node => [
        node.metric('shoalmq_drops_total', DROPPED),
        node.metric('shoalmq_link_drops_total'),
      ]),
    );
    return counts.reduce((sum, count) => sum + count);
  };
  const droppedBefore = await dropped();
  const { faults } = load.ledger;
  const waitFor = async (wait: Wait) => {
    for (const endMs = performance.now() + DEADLINE_MS; faults.length === 0; await sleep(POLL_MS)) {
      const lack = wait(0)?.startsWith('missing') ? wait((await dropped()) - droppedBefore) : wait(0);
      if (lack === undefined) return;
      if (performance.now() > endMs) faults.push(lack);
    }
  };
  for (const wait of load.play()) {
    if (wait !== undefined) await waitFor(wait);
    else await (random.chance(0.1) ? sleep(1) : nextTurn());
    if (faults.length > 0) break;
  }
  const failure = faults[0];
  const ofCulprit = notes.filter(note => failure?.includes(` ${note.split(' ', 1)[0]} `));
  for (const client of load.clients) client.cut();
  if (failure !== undefined)
    throw new Error([failure, JSON.stringify(setup), ...ofCulprit.slice(-NOTES_SHOWN)].join('\n'));
}

function connect(port: number, client: SocketHandler, onRead: () => void): Socket {
  const packets = parser({ protocolVersion: client.version }).on('packet', packet => client.onPacket(packet));
  const socket = net.connect({ port, host: '127.0.0.1', noDelay: true });
  const onClose = () => client.onClose();
  socket.on('error', () => undefined).on('close', onClose);
  socket.on('data', bytes => {
    packets.parse(bytes);
    onRead();
  });
  return {
    write: bytes => void socket.write(bytes),
    setReading: isReading => void (isReading ? socket.resume() : socket.pause()),
    cut: () => void socket.off('close', onClose).destroy(),
  };
}
