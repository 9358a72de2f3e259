/** A machine whose clocks the test moves. */
export class FakeMachine {
  wall = 1_700_000_000_000;
  awake = 5_000_000;
  up = 5_000_000;
  wallMs = () => this.wall;
  awakeMs = () => this.awake;
  uptimeMs = () => Math.floor(this.up / 10) * 10;

  pass(ms: number): void {
    this.awake += ms;
    this.sleep(ms);
  }

  sleep(ms: number): void {
    this.wall += ms;
    this.up += ms;
  }
}
