import t from '../exact-tap.js';
import { checkFile } from './generated.js';
import { drawSpeedChart } from './speed-chart.js';

t.test('the chart of README.md shows the committed results', async (t) => {
  checkFile(t, 'docs/images/speed.svg', drawSpeedChart());
});
