FROM packages/nginx
RUN sed -i 's|/var/www/html|/usr/share/nginx/html|' /etc/nginx/sites-available/default
STOPSIGNAL SIGQUIT
EXPOSE 80
CMD ["nginx", "-g", "daemon off;"]
