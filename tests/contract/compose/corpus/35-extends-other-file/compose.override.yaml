volumes: {named: }
