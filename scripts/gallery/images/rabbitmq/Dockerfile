FROM packages/rabbitmq
COPY rabbitmq/docker-entrypoint.sh /usr/local/bin/
ENV PATH=/usr/local/bin:/usr/lib/rabbitmq/bin:/usr/sbin:/usr/bin HOME=/var/lib/rabbitmq LANG=C.UTF-8
RUN echo '[rabbitmq_management].' >/etc/rabbitmq/enabled_plugins && echo 'log.console = true' >/etc/rabbitmq/rabbitmq.conf
VOLUME /var/lib/rabbitmq
EXPOSE 4369 5672 15672 25672
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["rabbitmq-server"]
