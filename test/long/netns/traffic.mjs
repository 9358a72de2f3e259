/**
 * `node traffic.mjs IP...`, run in the bridge's namespace: on each host one client that publishes to all hosts at QoS 1, and
 * one that hears what is meant for it. All reconnect by themselves, as devices do.
 *
 * Standard input, a line each: `report` prints a JSON object of all flows since the last one; `rest` stops publishing, waits
 * for what is under way, and prints `rested`. Ends with its standard input, hence with the suite.
 */
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import mqtt from 'mqtt';

const PAUSE_MS = 20;
const REST_MS = 20_000;

const hosts = process.argv.slice(2);
const flows = new Map();
let isResting = false;

class Flow {
  sent = 0;
  acked = 0;
  /** By number: when it was sent; until it is acknowledged. */
  waiting = new Map();
  longestAckMs = 0;
  lastSeen = 0;
  seen = new Set();
  disordered = 0;
  /** Longest time without a message that is newer than all before. */
  lastNewsMs = performance.now();
  longestSilenceMs = 0;

  send(client, topic) {
    const number = ++this.sent;
    this.waiting.set(number, performance.now());
    client.publish(topic, String(number), { qos: 1 }, error => {
      const sinceMs = performance.now() - this.waiting.get(number);
      this.waiting.delete(number);
      if (error) return;
      this.acked++;
      this.longestAckMs = Math.max(this.longestAckMs, sinceMs);
    });
  }

  receive(number) {
    if (this.seen.has(number)) return; // QoS 1 may repeat
    this.seen.add(number);
    if (number < this.lastSeen) this.disordered++;
    else this.news(performance.now());
    this.lastSeen = Math.max(this.lastSeen, number);
  }

  news(nowMs) {
    this.longestSilenceMs = Math.max(this.longestSilenceMs, nowMs - this.lastNewsMs);
    this.lastNewsMs = nowMs;
  }

  report(nowMs) {
    const oldestMs = this.waiting.size === 0 ? 0 : nowMs - Math.min(...this.waiting.values());
    const figures = {
      sent: this.sent,
      acked: this.acked,
      missing: this.sent - this.waiting.size - this.seen.size,
      disordered: this.disordered,
      longestAckMs: Math.round(Math.max(this.longestAckMs, oldestMs)),
      longestSilenceMs: Math.round(Math.max(this.longestSilenceMs, nowMs - this.lastNewsMs)),
    };
    this.longestAckMs = this.longestSilenceMs = 0;
    return figures;
  }
}

const flowOf = (from, to) => {
  const name = `${from}>${to}`;
  if (!flows.has(name)) flows.set(name, new Flow());
  return flows.get(name);
};

const connect = (host, clientId) =>
  mqtt.connect(`mqtt://${host}`, { clientId, reconnectPeriod: 200, connectTimeout: 3_000, keepalive: 5 });

const listen = async host => {
  const client = connect(host, `ear-${host}`);
  client.on('error', () => undefined);
  client.on('message', (topic, payload) => flowOf(topic.split('/')[2], host).receive(Number(payload)));
  await client.subscribeAsync(`to/${host}/#`, { qos: 1 });
};

const speak = async host => {
  const client = connect(host, `mouth-${host}`);
  client.on('error', () => undefined);
  await new Promise(resolve => client.once('connect', resolve));
  for (;;) {
    await sleep(PAUSE_MS);
    if (isResting || !client.connected) continue;
    for (const to of hosts) flowOf(host, to).send(client, `to/${to}/${host}`);
  }
};

const rest = async () => {
  isResting = true;
  const endMs = performance.now() + REST_MS;
  const isUnderWay = () => [...flows.values()].some(({ waiting }) => waiting.size > 0);
  while (isUnderWay() && performance.now() < endMs) await sleep(50);
  await sleep(500);
};

await Promise.all(hosts.map(listen));
for (const host of hosts) speak(host);
process.stdout.write('ready\n');
for await (const line of createInterface({ input: process.stdin })) {
  if (line === 'rest') {
    await rest();
    process.stdout.write('rested\n');
  } else {
    isResting = false;
    const nowMs = performance.now();
    const report = Object.fromEntries([...flows].map(([name, flow]) => [name, flow.report(nowMs)]));
    process.stdout.write(`${JSON.stringify(report)}\n`);
  }
}
process.exit();
