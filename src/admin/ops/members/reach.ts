import { connect } from 'node:net';
import pMap from 'p-map';
import { parseAddress } from '../../../cluster/underlay/io/address.js';
import type { Address } from '../../../cluster/underlay/message.js';
import type { LocalKnowledge } from './members-doctor.js';

/** The result of a TCP connection attempt. `silent` is a timeout, and `no-way` is a routing or DNS failure. */
export type Reached = 'open' | 'refused' | 'silent' | 'no-way';

const TARGETS_MAX = 64;
const AT_ONCE_MAX = 16;
const CONNECT_TIMEOUT_MS = 1_500;

/** Returns up to `TARGETS_MAX` addresses for the doctor to probe, starting with the ones that look unhealthy. */
export function worthReaching(
  { report, seedStates }: Pick<LocalKnowledge, 'report' | 'seedStates'>,
  isThorough: boolean,
): Address[] {
  const unhealthy = report.members.filter(({ isSelf, state, oneWay, roundTripMs }) => {
    return !isSelf && (state === 'suspect' || oneWay || roundTripMs === null);
  });
  const silent = seedStates.filter(({ answeredMs }) => answeredMs === 0);
  const others = report.members.filter(({ isSelf }) => isThorough && !isSelf);
  const all = [...unhealthy, ...silent, ...report.lost, ...others].map(({ address }) => address);
  return [...new Set(all)].slice(0, TARGETS_MAX);
}

/** Opens a TCP connection to each address, sends nothing, and closes the connection again. */
export async function reach(addresses: readonly Address[]): Promise<ReadonlyMap<Address, Reached>> {
  const probe = async (address: Address) => [address, await tryOne(address)] as const;
  return new Map(await pMap(addresses, probe, { concurrency: AT_ONCE_MAX }));
}

function tryOne(address: Address): Promise<Reached> {
  const target = parseAddress(address);
  if (target === undefined) return Promise.resolve('no-way');
  const socket = connect(target);
  return new Promise(resolve => {
    const finish = (reached: Reached) => {
      socket.destroy();
      resolve(reached);
    };
    socket.setTimeout(CONNECT_TIMEOUT_MS, () => finish('silent'));
    socket.once('connect', () => finish('open'));
    socket.on('error', (error: NodeJS.ErrnoException) => {
      if (error.code === 'ECONNREFUSED') finish('refused');
      else finish(error.code === 'ETIMEDOUT' ? 'silent' : 'no-way');
    });
  });
}

export function tcpText(reached: Reached | undefined): string {
  if (reached === 'open') return 'TCP gets through to it right now.';
  if (reached === 'refused') return 'Its machine answers, but nothing listens on that port.';
  if (reached === 'silent') return 'TCP does not get through to it either: no answer.';
  if (reached === 'no-way') return 'TCP does not get through to it either: no route, or no such name.';
  return '';
}
