FROM node:26-slim
WORKDIR /app
COPY package.json *.tgz ./
RUN npm install --omit=dev
COPY *.mjs ./
USER node
