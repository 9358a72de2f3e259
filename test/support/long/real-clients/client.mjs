// A program with MQTT.js. real-clients.test.ts describes its arguments.
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import mqtt from 'mqtt';

const [role, url, version, qos, topic, caFile] = process.argv.slice(2);
const client = mqtt.connect(url, {
  protocolVersion: Number(version),
  keepalive: 600,
  reconnectPeriod: 0,
  ca: readFileSync(caFile),
});
client.on('message', (_, payload) => console.log(String(payload)));
client.on('close', () => process.exit(1));
client.on('connect', () => {
  const options = { qos: Number(qos) };
  if (role === 'subscribe') client.subscribe(topic, options);
  else createInterface(process.stdin).on('line', line => client.publish(topic, line, options));
});
