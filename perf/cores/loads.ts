/** The loads of `npm run perf -- cores`. */

export interface Load {
  readonly name: string;
  readonly title: string;
  /** The arguments of the load generator. */
  readonly args: string;
  /** The generator's figure for the operations in a second. */
  readonly rate: string;
  /** True if the load has a fixed size and no warm-up of its own, so that it must be repeated to warm a server. */
  readonly isFinite?: boolean;
  /** True if the clients send by the clock. Wake-ups then dominate the cost, so it does not show what a busy node can do. */
  readonly isLight?: boolean;
  /** True if the load needs its sessions on all stores. */
  readonly isStored?: boolean;
  /** True if all messages go to one session, whose store and mqtt thread no further core can help. */
  readonly hasOneReceiver?: boolean;
}

const DELIVERIES = 'deliveriesPerSecond';

/**
 * FlashMQ deals connections out to its threads in turn. No number of threads that we use divides these numbers of pairs,
 * so their messages cross threads there too.
 */
export const LOADS: readonly Load[] = [
  {
    name: 'fan-out',
    title: 'one publisher to 1,000 subscribers at QoS 0, 64 messages in flight',
    args: 'fan-out -S 1000 --window 64 --qos 0',
    rate: DELIVERIES,
  },
  {
    name: 'bursts',
    title: '201 pairs at QoS 1, 64 messages in flight each',
    args: 'pairs -P 201 --qos 1 --window 64',
    rate: DELIVERIES,
  },
  {
    name: 'singles',
    title: '4,001 pairs at QoS 1, one message a second each',
    args: 'pairs -P 4001 --qos 1 --rate 1',
    rate: DELIVERIES,
    isLight: true,
  },
  {
    name: 'busy',
    title: '2,001 pairs at QoS 1, one message in flight each',
    args: 'pairs -P 2001 --qos 1 --window 1 --window-by both',
    rate: DELIVERIES,
  },
  {
    name: 'connect',
    title: 'clients connect and leave, 32 at a time',
    args: 'connect --window 32',
    rate: 'connectionsPerSecond',
  },
  {
    name: 'subscribe',
    title: '4,000 clients subscribe to 100,000 filters, one in a packet',
    args: 'subscribe -C 4000 --filters 100000',
    rate: 'filtersPerSecond',
    isFinite: true,
  },
  {
    name: 'backend',
    title: '2,000 publishers to one persistent session, four messages in flight each',
    args: 'persistent -P 2000 -S 1 --window 4 --window-by both',
    rate: DELIVERIES,
    isStored: true,
    hasOneReceiver: true,
  },
  {
    name: 'stored',
    title: '2,001 pairs with persistent subscribers, one message a second each',
    args: 'pairs -P 2001 --qos 1 --rate 1 --persistent-subscribers',
    rate: DELIVERIES,
    isLight: true,
    isStored: true,
  },
  {
    name: 'busy-stored',
    title: '2,001 pairs with persistent subscribers, one message in flight each',
    args: 'pairs -P 2001 --qos 1 --window 1 --window-by both --persistent-subscribers',
    rate: DELIVERIES,
    isStored: true,
  },
];
