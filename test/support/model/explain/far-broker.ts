import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import { generate, type IPublishPacket, type Packet, parser } from 'mqtt-packet';

/** The other end of the bridges. It acknowledges everything, and can be down for each of them. */
export class FarBroker {
  /** Receives the messages of each bridge, by its client id. */
  readonly handlers = new Map<string, (packet: IPublishPacket) => void>();
  private readonly server = createServer(socket => this.serve(socket));
  private readonly sockets = new Map<string, Socket>();
  private readonly down = new Set<string>();

  async listen(port: number): Promise<void> {
    await once(this.server.listen(port, '127.0.0.1'), 'listening');
  }

  close(): void {
    this.server.close();
    for (const socket of this.sockets.values()) socket.destroy();
  }

  setDown(clientId: string, isDown: boolean): void {
    if (!isDown) return void this.down.delete(clientId);
    this.down.add(clientId);
    this.sockets.get(clientId)?.destroy();
  }

  private serve(socket: Socket): void {
    let clientId = '';
    let protocolVersion = 4;
    const send = (packet: Packet) => socket.write(generate(packet, { protocolVersion }));
    const reader = parser().on('packet', packet => {
      const { cmd, messageId = 0 } = packet;
      if (cmd === 'connect') {
        ({ clientId, protocolVersion = 4 } = packet);
        if (this.down.has(clientId)) return void socket.destroy();
        this.sockets.set(clientId, socket);
        send({ cmd: 'connack', returnCode: 0, reasonCode: 0, sessionPresent: false });
      } else if (cmd === 'publish') {
        this.handlers.get(clientId)?.(packet);
        if (packet.qos > 0) send({ cmd: packet.qos === 1 ? 'puback' : 'pubrec', messageId });
      } else if (cmd === 'pubrel') send({ cmd: 'pubcomp', messageId });
      else if (cmd === 'pingreq') send({ cmd: 'pingresp' });
    });
    socket.setNoDelay().on('data', bytes => reader.parse(bytes));
    socket.on('error', () => undefined);
  }
}
