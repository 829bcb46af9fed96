import { existsSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';

export default {
  async untilThere(file) {
    console.log(`running in ${process.pid}`);
    while (!existsSync(file)) await setTimeout(20);
  },
};
