/**
 * `node traffic.mjs IP...` runs in the bridge's namespace. On each host it connects one client that publishes to all hosts
 * at QoS 1, and one that subscribes to the messages for that host. All clients reconnect by themselves, as devices do.
 *
 * It reads commands from standard input, one per line: `report` prints the counts of all flows as JSON, and `stop` ends the
 * publishing. It exits when its standard input closes.
 */
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import mqtt from 'mqtt';

const PAUSE_MS = 20;

const hosts = process.argv.slice(2);
let isPublishing = true;

/** The numbered messages from the publisher on one host to the subscriber on another. */
class Flow {
  counts = {
    sent: 0,
    acked: 0,
    received: 0,
    disordered: 0,
    highestAcked: 0,
    highestReceived: 0,
    longestAckMs: 0,
  };
  seen = new Set();

  send(client, topic) {
    const { counts } = this;
    const number = ++counts.sent;
    const sentAtMs = performance.now();
    client.publish(topic, String(number), { qos: 1 }, error => {
      if (error) return;
      counts.acked++;
      counts.highestAcked = Math.max(counts.highestAcked, number);
      counts.longestAckMs = Math.max(counts.longestAckMs, Math.round(performance.now() - sentAtMs));
    });
  }

  receive(number) {
    if (this.seen.has(number)) return; // QoS 1 may deliver a message twice.
    const { counts } = this;
    counts.received = this.seen.add(number).size;
    if (number < counts.highestReceived) counts.disordered++;
    else counts.highestReceived = number;
  }
}

const flows = new Map(hosts.flatMap(from => hosts.map(to => [`${from}>${to}`, new Flow()])));

function connect(host, clientId) {
  return mqtt.connect(`mqtt://${host}`, { clientId, reconnectPeriod: 200 }).on('error', () => undefined);
}

async function subscribe(host) {
  const client = connect(host, `subscriber-${host}`);
  client.on('message', (topic, payload) =>
    flows.get(`${topic.split('/')[2]}>${host}`).receive(Number(payload)),
  );
  await client.subscribeAsync(`to/${host}/#`, { qos: 1 });
}

async function publish(host) {
  const client = connect(host, `publisher-${host}`);
  while (isPublishing) {
    if (client.connected) for (const to of hosts) flows.get(`${host}>${to}`).send(client, `to/${to}/${host}`);
    await sleep(PAUSE_MS);
  }
}

await Promise.all(hosts.map(subscribe));
for (const host of hosts) void publish(host);
process.stdout.write('ready\n');
for await (const line of createInterface({ input: process.stdin })) {
  if (line === 'stop') isPublishing = false;
  else process.stdout.write(`${JSON.stringify([...flows].map(([name, { counts }]) => [name, counts]))}\n`);
}
process.exit();
