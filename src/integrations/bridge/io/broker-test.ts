import { REASON } from '../../../broker/codec/codec.js';
import type { ClusterEnv } from '../../../common/base/env.js';
import { shownUrl, TEST_MS_MAX, type TestResult } from '../../../common/contract/bridges.js';
import { Client, type ClientHandler } from '../../connector/client.js';
import type { ConnectRequest } from '../../connector/packets.js';
import { type RemoteOptions, RemoteStream } from './remote-stream.js';

const PACKET_BYTES_MAX = 65_536;
const ignore = (): void => undefined;

/** Logs in at the other broker and leaves. The client id gets a suffix, so that the test takes over no bridge's session. */
export function testBroker(
  options: RemoteOptions,
  defaultClientId: string,
  env: ClusterEnv,
): Promise<TestResult> {
  const { version, username, password, keepAliveSeconds, clientId = defaultClientId } = options.settings;
  const request: ConnectRequest = {
    version: version === '5' ? 5 : 4,
    isBridge: false,
    clientId: `${clientId}-test${env.random.u32().toString(36)}`,
    cleanStart: true,
    keepAliveSeconds,
    sessionExpirySeconds: 0,
    receiveMax: 1,
    packetBytesMax: PACKET_BYTES_MAX,
    username,
    password,
  };
  const remedyFor = (refusal: number | undefined): string => {
    if (refusal === undefined) return 'Check the URL, and that the other broker runs.';
    if (refusal === REASON.unsupportedProtocolVersion) return 'Choose the other version of MQTT.';
    return `Check the user name and the password. The test has used the client id ${request.clientId}.`;
  };
  return new Promise(resolve => {
    const finish = (isOk: boolean, response: string, remedy?: string) => {
      clearTimeout(timer);
      client.close(false);
      resolve({ url: shownUrl(options.url), isOk, response, remedy });
    };
    const timer = setTimeout(
      () => finish(false, `no answer came within ${TEST_MS_MAX / 1_000} s`),
      TEST_MS_MAX,
    );
    const handler: ClientHandler = {
      onConnected: ({ qosMax }) =>
        finish(true, `the broker accepted the connection with MQTT ${version}, up to QoS ${qosMax}`),
      onLost: ({ reason, refusal, remedy }) => finish(false, reason, remedy ?? remedyFor(refusal)),
      onMessage: ignore,
      onMalformed: ignore,
      onAck: ignore,
      onPingresp: ignore,
      onDrain: ignore,
    };
    const client = new Client(events => new RemoteStream(options, events), request, handler, env.clock);
  });
}
